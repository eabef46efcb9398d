/*
 * Settings of the program's allocator that must precede the first allocation. Rust makes that before `main`.
 * `build.rs` links this file into the program alone.
 */

#include <malloc.h>
#include <mimalloc.h>
#include <sys/resource.h>

static int is_limited(int resource) {
  struct rlimit limit;
  return getrlimit(resource, &limit) == 0 && limit.rlim_cur != RLIM_INFINITY;
}

/*
 * `ulimit -d` and `ulimit -v` also count mapped memory that is not in use. Under them, the allocator maps little in
 * advance, and maps each large block by itself, so that freeing unmaps it.
 */
__attribute__((constructor)) static void spare_address_space(void) {
  if (is_limited(RLIMIT_DATA) || is_limited(RLIMIT_AS)) {
    /* The sizes are in KiB. */
    mi_option_set(mi_option_arena_reserve, 32 << 10);
    mi_option_set(mi_option_arena_eager_commit, 0);
    mi_option_set(mi_option_arena_max_object_size, 1 << 10);
    mi_option_set(mi_option_remap_threshold, 0);
#ifdef M_ARENA_MAX
    /* glibc would map 64 MiB for each thread, although only the C library itself uses its allocator. */
    mallopt(M_ARENA_MAX, 1);
#endif
  }
}
