/*
 * Makes mimalloc reuse the addresses of the mappings that it has freed.
 *
 * mimalloc asks for each mapping at a new multiple of 256 MiB, and keeps 32 KiB of its page map for that address forever.
 * Under `ulimit`, each long block has a mapping, so some thousand requests would use up the limit. The address is only a
 * hint, and any other multiple will do. `build.rs` has the linker pass the program's `mmap` and `munmap` through this file.
 */

#include <pthread.h>
#include <stdint.h>
#include <sys/mman.h>

#define ALIGNMENT (UINT64_C(256) << 20)
/* mimalloc's hints are below this, and the addresses that the kernel chooses are above. */
#define HINTS_END (UINT64_C(32) << 40)
/* By default, Linux allows a process 65,530 areas, and mimalloc splits each mapping into several. */
#define MAX_FREED 32768

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static void *freed[MAX_FREED];
static size_t freed_count;

void *__real_mmap(void *hint, size_t bytes, int protection, int flags, int file, off_t offset);
int __real_munmap(void *address, size_t bytes);

static int is_mimallocs(void *address) {
  uint64_t number = (uintptr_t)address;
  return number != 0 && number < HINTS_END && number % ALIGNMENT == 0;
}

static void keep_freed(void *address) {
  pthread_mutex_lock(&lock);
  if (freed_count < MAX_FREED) freed[freed_count++] = address;
  pthread_mutex_unlock(&lock);
}

static void *take_freed(void) {
  pthread_mutex_lock(&lock);
  void *address = freed_count > 0 ? freed[--freed_count] : NULL;
  pthread_mutex_unlock(&lock);
  return address;
}

void *__wrap_mmap(void *hint, size_t bytes, int protection, int flags, int file, off_t offset) {
  void *reused = is_mimallocs(hint) && !(flags & MAP_FIXED) ? take_freed() : NULL;
  if (reused != NULL) {
    void *mapped = __real_mmap(reused, bytes, protection, flags, file, offset);
    if (mapped == MAP_FAILED) keep_freed(reused);
    if (mapped == MAP_FAILED || mapped == reused) return mapped;
    /* It would overlap another mapping, because one of them is longer than the alignment. */
    __real_munmap(mapped, bytes);
  }
  return __real_mmap(hint, bytes, protection, flags, file, offset);
}

int __wrap_munmap(void *address, size_t bytes) {
  int result = __real_munmap(address, bytes);
  if (result == 0 && is_mimallocs(address)) keep_freed(address);
  return result;
}
