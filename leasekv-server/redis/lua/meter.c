/* See `meter.h`. */

#define _GNU_SOURCE

#include <pthread.h>
#include <stdint.h>
#include <string.h>

#define LUA_CORE

#include "lua.h"

#include "ldebug.h"
#include "ldo.h"
#include "lgc.h"
#include "lstate.h"
#include "lstring.h"

/* AddressSanitizer must treat a spare block as freed. */
#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(block, bytes) ((void)0)
#define ASAN_UNPOISON_MEMORY_REGION(block, bytes) ((void)0)
#endif

/* An instruction costs one more unit of work for this many bytes of the largest value. */
#define WEIGHT_BYTES 8192
/* Longer strings get a quicker hash. */
#define SHORT_BYTES 1024
/* When the spare blocks take more than this, all of them are freed. */
#define MAX_SPARE_BYTES (128 << 10)

/*
 * Stops the script if it must stop. An error of this kind calls no handler. `pcall` and coroutines do catch it, but the
 * fuel stays empty, so their next instruction raises it again.
 */
static void check_stop(lua_State *L) {
  if (G(L)->meter->stop) luaD_throw(L, LUA_ERRMEM);
}

void meter_poll(lua_State *L) {
  G(L)->meter->poll(G(L)->meter);
  check_stop(L);
}

void meter_raise(lua_State *L) {
  G(L)->meter->raises = 0;
  check_stop(L);
  lua_error(L);
}

/* This calls no handler, because the stack has no room for one. */
void meter_overflow(lua_State *L) {
  setsvalue2s(L, L->top, luaS_newliteral(L, "C stack overflow"));
  incr_top(L);
  luaD_throw(L, LUA_ERRRUN);
}

/* Returns the lowest address of this thread's stack, or `SIZE_MAX` if it is unknown. */
size_t meter_stack_bottom(void) {
  void *bottom = (void *)SIZE_MAX;
#ifdef __linux__
  pthread_attr_t attributes;
  size_t size;
  if (pthread_getattr_np(pthread_self(), &attributes) == 0) {
    pthread_attr_getstack(&attributes, &bottom, &size);
    pthread_attr_destroy(&attributes);
  }
#endif
  return (size_t)bottom;
}

void meter_refuse_write(lua_State *L) {
  if (G(L)->meter->in_script) luaG_runerror(L, "Attempt to modify a readonly table");
}

void meter_reserve(lua_State *L, size_t bytes, size_t scanned) {
  Meter *meter = G(L)->meter;
  ptrdiff_t weight = 1 + scanned / WEIGHT_BYTES;
  if (!meter || bytes < WEIGHT_BYTES) return;
  if (weight > meter->weight) meter->weight = weight;
  if (meter->in_script && G(L)->totalbytes + bytes > meter->ceiling) {
    if (!meter->stop) meter->stop = METER_OUT_OF_MEMORY;
    meter->fuel = -1;
    check_stop(L);
  }
}

static int may_be_spare(size_t bytes) {
  return bytes >= sizeof(void *) && bytes <= SPARE_BLOCK_BYTES;
}

void meter_free_spare(lua_State *L) {
  Spare *spare = &G(L)->spare;
  size_t bytes;
  void *block;
  for (bytes = 0; bytes <= SPARE_BLOCK_BYTES; bytes++) {
    while ((block = spare->first[bytes])) {
      ASAN_UNPOISON_MEMORY_REGION(block, bytes);
      spare->first[bytes] = *(void **)block;
      G(L)->frealloc(G(L)->ud, block, bytes, 0);
    }
  }
  spare->bytes = 0;
}

void *meter_realloc(lua_State *L, void *block, size_t old_bytes, size_t new_bytes) {
  Spare *spare = &G(L)->spare;
  void *new_block = NULL;
  if (may_be_spare(new_bytes) && spare->first[new_bytes]) {
    new_block = spare->first[new_bytes];
    ASAN_UNPOISON_MEMORY_REGION(new_block, new_bytes);
    spare->first[new_bytes] = *(void **)new_block;
    spare->bytes -= new_bytes;
    if (block) memcpy(new_block, block, old_bytes < new_bytes ? old_bytes : new_bytes);
  } else if (new_bytes > 0) {
    return G(L)->frealloc(G(L)->ud, block, old_bytes, new_bytes);
  }
  if (may_be_spare(old_bytes)) {
    if (spare->bytes > MAX_SPARE_BYTES) meter_free_spare(L);
    *(void **)block = spare->first[old_bytes];
    ASAN_POISON_MEMORY_REGION(block, old_bytes);
    spare->first[old_bytes] = block;
    spare->bytes += old_bytes;
  } else if (block) {
    G(L)->frealloc(G(L)->ud, block, old_bytes, 0);
  }
  return new_block;
}

/* Short strings get the same hash as in Redis, so that `pairs` has the same order. */
unsigned int meter_hash(const Meter *meter, const char *text, size_t len) {
  unsigned int hash = (unsigned int)len;
  if (len > SHORT_BYTES) return meter->hash_long(text, len);
  for (; len > 0; len--) hash ^= (hash << 5) + (hash >> 2) + (unsigned char)text[len - 1];
  return hash;
}

/* Gives a new state its meter. Returns 0 if the state has a string whose hash would change. */
int meter_attach(lua_State *L, Meter *meter) {
  int slot;
  GCObject *object;
  luaC_fullgc(L);
  for (slot = 0; slot < G(L)->strt.size; slot++) {
    for (object = G(L)->strt.hash[slot]; object; object = object->gch.next) {
      if (gco2ts(object)->hash != meter_hash(meter, getstr(rawgco2ts(object)), gco2ts(object)->len)) return 0;
    }
  }
  G(L)->meter = meter;
  return 1;
}

size_t meter_used(lua_State *L) {
  return G(L)->totalbytes;
}

/* Frees all garbage, and the buffer in which strings are joined. */
void meter_collect(lua_State *L) {
  luaZ_freebuffer(L, &G(L)->buff);
  luaC_fullgc(L);
}

/* A function for Lua that makes a table read-only. */
int meter_protect(lua_State *L) {
  if (ttistable(L->base)) hvalue(L->base)->marked |= METER_READONLY;
  return 0;
}
