/* The operations of `src/redis/script/engine/stack.rs` that Lua's API lacks. No error jumps out of them. */

#define LUA_CORE

#include "lua.h"

#include "ldo.h"
#include "lstate.h"
#include "ltable.h"

static void set(lua_State *L, void *unused) {
  (void)unused;
  lua_rawset(L, -3);
}

/*
 * `lua_rawset(L, -3)`, which fails if the key is nil or NaN, or if the table is full. Returns 0 if it has not failed.
 * Otherwise the error takes the place of the key and the value.
 */
int stack_set(lua_State *L) {
  Table *table = hvalue(L->top - 3);
  const TValue *key = L->top - 2;
  int is_in_array = ttisnumber(key) && nvalue(key) >= 1 && nvalue(key) <= table->sizearray &&
                    nvalue(key) == (int)nvalue(key);
  if (!is_in_array) return luaD_pcall(L, set, NULL, savestack(L, key), 0);
  /* The usual case cannot fail. */
  lua_rawset(L, -3);
  return 0;
}

/* Returns 0 if the table at `position`, counted from 1, has nothing outside of its array part. */
int stack_may_have_fields(lua_State *L, int position) {
  Table *table = hvalue(L->base + position - 1);
  return sizenode(table) > 1 || !ttisnil(gval(gnode(table, 0)));
}
