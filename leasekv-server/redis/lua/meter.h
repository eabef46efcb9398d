/*
 * What the server adds to Lua 5.1.5. `build.rs` inserts the calls, and `src/script/engine/meter.rs` is the other
 * side. A state without a meter behaves exactly like Lua itself. A state with one
 *
 * - hashes all bytes of a string;
 * - counts its work, also inside the compiler and the libraries, and asks now and then whether it may go on;
 * - refuses allocations that are far beyond its limit, and recursion that could overflow the C stack;
 * - has tables that scripts cannot change;
 * - keeps some small blocks of memory for reuse.
 */
#ifndef METER_H
#define METER_H

#include <stddef.h>

#include "lobject.h"

/* The layout is that of `Shared` in Rust. */
typedef struct Meter {
  /* The work until the next poll, in units of about one instruction. */
  ptrdiff_t fuel;
  /* The cost of an instruction. It grows with the largest string or table, which one instruction may have to scan. */
  ptrdiff_t weight;
  /* The size that the state must not pass by a large allocation. */
  size_t ceiling;
  /* The lowest address that the C stack may reach. */
  size_t stack_end;
  /* Refills `fuel`, or sets `stop`. It may collect garbage. */
  void (*poll)(const struct Meter *);
  /* A quick hash for long strings. */
  unsigned int (*hash_long)(const char *text, size_t len);
  /* Why the script must stop; 0 if it may go on. */
  unsigned char stop;
  /* Whether a script has control, and not Rust code, which may write to any table and must not be left by a jump. */
  unsigned char in_script;
  /* Whether the Rust function that is returning has failed. Its last result is the error. */
  unsigned char raises;
} Meter;

/* The largest block that is kept for reuse. */
#define SPARE_BLOCK_BYTES 512

/*
 * Freed blocks. The collector frees hundreds at a time, and `malloc` would replace them by blocks from all over the heap,
 * which are not in the processor's cache.
 */
typedef struct Spare {
  /* A list for each size. A block begins with the address of the next one. */
  void *first[SPARE_BLOCK_BYTES + 1];
  size_t bytes;
} Spare;

#define METER_OUT_OF_MEMORY 1
/* Allocating, copying or comparing this many bytes is one unit of work. */
#define METER_BYTES 64
/* A bit of `marked` that the collector does not use. */
#define METER_READONLY 0x80

/* Counts work at a place where the collector must not run. */
#define meter_charge(L, work) (G(L)->meter ? (void)(G(L)->meter->fuel -= (ptrdiff_t)(work)) : (void)0)
/* Counts work, and polls if it is time to. */
#define meter_spend(L, work) \
  (G(L)->meter && (G(L)->meter->fuel -= (ptrdiff_t)(work)) < 0 ? meter_poll(L) : (void)0)
/* Counts work that may be as slow as an instruction. */
#define meter_step(L) meter_spend(L, G(L)->meter->weight)

#define meter_check_stack(L) \
  if (G(L)->meter && G(L)->meter->in_script && (size_t)__builtin_frame_address(0) < G(L)->meter->stack_end) \
    meter_overflow(L)
#define meter_check_writable(L, table) \
  if ((table)->marked & METER_READONLY) meter_refuse_write(L)

void meter_poll(lua_State *L);
void meter_raise(lua_State *L);
void meter_overflow(lua_State *L);
void meter_refuse_write(lua_State *L);
/* Precedes the allocation of `bytes`, for a value that takes as long to scan as a string of `scanned` bytes. */
void meter_reserve(lua_State *L, size_t bytes, size_t scanned);
/* Like the state's allocator, but with spare blocks. */
void *meter_realloc(lua_State *L, void *block, size_t old_bytes, size_t new_bytes);
void meter_free_spare(lua_State *L);
unsigned int meter_hash(const Meter *meter, const char *text, size_t len);

#endif
