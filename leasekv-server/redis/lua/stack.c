/* The operations of `src/script/stack.rs` that Lua's API lacks. No error jumps out of them. */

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
  int is_valid = ttisstring(key) || (ttisnumber(key) && nvalue(key) == nvalue(key));
  int is_small = table->sizearray + sizenode(table) < 1 << 20;
  if (!is_valid || !is_small) return luaD_pcall(L, set, NULL, savestack(L, key), 0);
  /* The usual case cannot fail. */
  lua_rawset(L, -3);
  return 0;
}

/* `lua_checkstack` without a limit. */
void stack_reserve(lua_State *L, int count) {
  luaD_checkstack(L, count);
  if (L->ci->top < L->top + count) L->ci->top = L->top + count;
}

/* Returns 0 if the table at `position`, counted from 1, has nothing outside of its array part. */
int stack_may_have_fields(lua_State *L, int position) {
  Table *table = hvalue(L->base + position - 1);
  return sizenode(table) > 1 || !ttisnil(gval(gnode(table, 0)));
}
