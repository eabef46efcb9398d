/*
 * Frees the garbage of the last few scripts while it is still in the processor's cache. `build.rs` includes this file
 * in `lgc.c`, whose functions it needs.
 *
 * Lua's collector waits until the heap has doubled, and then visits all objects. But nearly all that a script creates is
 * garbage at its end, and the other objects rarely change.
 *
 * So the collector is held at the end of its marking, where all old objects are marked, new ones are white, and Lua's
 * barriers note each write to an old one. Marking the rest then takes little, and what is still white is unreachable.
 * The newest of these objects are freed. The others wait for the collector, which goes on when the heap has doubled.
 * They may refer to freed ones, but only a finalizer could reach them, and scripts can neither create nor change userdata.
 */

/* The least allocation between two collections. */
#define YOUNG_BYTES (24 << 10)
/* Marking a larger heap at once would be a pause. */
#define MAX_YOUNG_HEAP_BYTES (4 << 20)
/* The sweep ends after so many marked objects. `KEYS` and `ARGV` are two. */
#define MAX_SURVIVORS 4

/* Marks all that is reachable, as `atomic` does, unless there are weak tables. Returns the size of what it has visited. */
static size_t mark_rest(lua_State *L) {
  global_State *g = G(L);
  size_t visited;
  if (g->gcstate == GCSpause) markroot(L);
  remarkupvals(g);
  markmt(g);
  visited = propagateall(g);
  g->gray = g->grayagain;
  g->grayagain = NULL;
  return visited + propagateall(g);
}

/* Frees the white objects at the beginning of a list. The main thread precedes all userdata. */
static void sweep_newest(lua_State *L, GCObject **list) {
  GCObject *object;
  int survivors = 0;
  while ((object = *list) && object != obj2gco(G(L)->mainthread) && survivors < MAX_SURVIVORS) {
    if (iswhite(object) && !testbit(object->gch.marked, FIXEDBIT)) {
      *list = object->gch.next;
      freeobj(L, object);
    } else {
      list = &object->gch.next;
      survivors++;
    }
  }
}

/* Call this with the main thread, and only between two scripts. */
void meter_collect_young(lua_State *L) {
  global_State *g = G(L);
  Young *young = &g->young;
  size_t at;
  if (young->debt < YOUNG_BYTES || g->gcstate > GCSpropagate || g->totalbytes > MAX_YOUNG_HEAP_BYTES) return;
  /* A function may change a large table in each call. Then the collections must be rare. */
  young->debt = -(ptrdiff_t)mark_rest(L);
  if (!g->weak) {
    sweep_newest(L, &g->rootgc);
    for (at = 0; at < young->strings && at < YOUNG_STRINGS; at++) {
      sweep_newest(L, &g->strt.hash[lmod(young->hashes[at], g->strt.size)]);
    }
  }
  young->strings = 0;
}
