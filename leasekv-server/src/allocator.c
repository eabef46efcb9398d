/*
 * Settings of the program's allocator that must precede the first allocation. Rust makes that before `main`.
 * `build.rs` links this file into the program alone. `allocator.rs` has the method.
 */

#include <malloc.h>
#include <mimalloc.h>
#include <sys/param.h>
#include <sys/resource.h>

/* mimalloc has longer blocks in pages of 4 MiB. */
#define MAX_MEDIUM_BYTES (80 << 10)
/* Half of what Linux allows a process by default. */
#define MAX_MAPPINGS 32768

/* A longer block gets a mapping of its own. From the initial size on, glibc always makes one. */
size_t leasekv_max_short_bytes = 32 << 20;

static rlim_t limit_of(int resource) {
  struct rlimit limit;
  return getrlimit(resource, &limit) == 0 ? limit.rlim_cur : RLIM_INFINITY;
}

__attribute__((constructor)) static void configure_allocator(void) {
  /* mimalloc would map a growing block by itself. */
  mi_option_set(mi_option_remap_threshold, 0);

  /* `ulimit -d` and `ulimit -v` also count mapped memory that is not in use, so keep little of that. */
  rlim_t limit = MIN(limit_of(RLIMIT_DATA), limit_of(RLIMIT_AS));
  if (limit != RLIM_INFINITY) {
    leasekv_max_short_bytes = MIN(MAX(limit / MAX_MAPPINGS, MAX_MEDIUM_BYTES), leasekv_max_short_bytes);
    /* The size is in KiB. */
    mi_option_set(mi_option_arena_reserve, 32 << 10);
    mi_option_set(mi_option_arena_eager_commit, 0);
#ifdef __GLIBC__
    mallopt(M_MMAP_THRESHOLD, leasekv_max_short_bytes);
    /* glibc would map a heap of 64 MiB for each thread. */
    mallopt(M_ARENA_MAX, 1);
#endif
  }
}
