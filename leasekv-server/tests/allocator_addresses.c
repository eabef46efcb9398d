/* Tests `src/allocator_addresses.c` with real mappings. `.ci/run` builds and runs it. */

#include <assert.h>
#include <stdint.h>
#include <sys/mman.h>

#define MIB ((size_t)1 << 20)
#define TIB (MIB << 20)
#define STEP (256 * MIB)

/* Like mimalloc's hints, it only grows. */
static uintptr_t next_hint;

static char *map(size_t bytes) {
  next_hint += 2 * STEP;
  return mmap((void *)next_hint, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
}

static void many_freed_addresses_are_all_reused(void) {
  static char *blocks[5000];
  for (int i = 0; i < 5000; i++) blocks[i] = map(MIB);
  for (int i = 0; i < 5000; i++) assert(munmap(blocks[i], MIB) == 0);
  for (int i = 4999; i >= 0; i--) assert(map(MIB) == blocks[i]);
}

static void a_failed_mapping_loses_no_address(void) {
  char *block = map(MIB);
  assert(munmap(block, MIB) == 0);
  assert(map(SIZE_MAX / 2) == MAP_FAILED);
  assert(map(MIB) == block);
}

static void a_mapping_that_would_overlap_another_gets_its_own_hint_and_leaves_nothing(void) {
  char *block = map(MIB), *neighbor = map(MIB);
  assert(munmap(block, MIB) == 0);
  size_t bytes = neighbor - block + MIB;
  char *chosen_by_kernel = mmap(0, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  assert(munmap(chosen_by_kernel, bytes) == 0);
  char *mapped = map(bytes);
  assert(mapped == (char *)next_hint);
  assert(msync(chosen_by_kernel, bytes, MS_ASYNC) == -1);
}

int main(void) {
  /* mimalloc's hints are between 2 and 30 TiB. */
  for (uintptr_t first = 2 * TIB; first < 30 * TIB; first += 11 * TIB) {
    next_hint = first;
    many_freed_addresses_are_all_reused();
    a_failed_mapping_loses_no_address();
    a_mapping_that_would_overlap_another_gets_its_own_hint_and_leaves_nothing();
  }
}
