//! Compiles Lua 5.1.5 from the sources in the crate `lua-src`, with security fixes and the changes that `lua/meter.h` describes.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// A change of Lua, as (file, text, replacement). The text must occur exactly once. In the replacement, `@` stands for it.
type Change = (&'static str, &'static str, &'static str);

/// Fixes of undefined behavior, which Redis has, too. They apply to both interpreters, and change no defined result.
#[rustfmt::skip]
const FIXES: &[Change] = &[
    // CVE-2025-46817: the indices of `unpack` overflow. The compiler may drop Lua's own check, which comes too late.
    ("lbaselib.c", "n = e - i + 1;",
        "if ((long long)e - i >= INT_MAX) return luaL_error(L, \"too many results to unpack\"); @"),
    ("lbaselib.c", "while (i++ < e)", "while (i < e && (i++, 1))"),
    ("ltable.c", "cast(unsigned int, key-1) <", "cast(unsigned int, key) - 1 <"),
    // CVE-2025-49844: the collector may free a chunk's name, unless it is on the stack.
    ("lparser.c", "luaX_setinput(L, &lexstate, z, luaS_new(L, name));",
        "@ setsvalue2s(L, L->top, lexstate.source); incr_top(L);"),
    ("lparser.c", "close_func(&lexstate);", "@ L->top--;"),
    // CVE-2025-46819: the length of a long bracket overflows, and an error before the first token reads that token.
    ("llex.c", "static int skip_sep (LexState *ls) {\n  int count", "static ptrdiff_t skip_sep (LexState *ls) {\n  ptrdiff_t count"),
    ("llex.c", "SemInfo *seminfo, int sep)", "SemInfo *seminfo, ptrdiff_t sep)"),
    ("llex.c", "if (ls->current == '[') {\n          int sep", "if (ls->current == '[') {\n          ptrdiff_t sep"),
    ("llex.c", "case '[': {\n        int sep", "case '[': {\n        ptrdiff_t sep"),
    ("llex.c", "ls->decpoint = '.';", "@ ls->t.token = 0;"),
];

/// The changes for the meter. None of them has an effect on a state without one, such as that of the legacy interpreter.
#[rustfmt::skip]
const CHANGES: &[Change] = &[
    // The meter itself.
    ("lstate.h", "#include \"lzio.h\"", "@\n#include \"meter.h\""),
    ("lstate.h", "lu_mem gcdept;", "Meter *meter; Spare spare; @"),
    ("lstate.c", "g->gcdept = 0;", "@ g->meter = NULL; g->spare = (Spare){0};"),
    ("lauxlib.c", "#include \"lauxlib.h\"", "@\n#include \"lstate.h\""),
    ("lbaselib.c", "#include \"lualib.h\"", "@\n#include \"lstate.h\""),
    ("lstrlib.c", "#include \"lualib.h\"", "@\n#include \"lstate.h\""),
    ("lcode.c", "#include \"ltable.h\"", "@\n#include \"lstate.h\""),
    // Strings are hashed in full.
    ("lstring.c", "for (l1=l; l1>=step; l1-=step)", "if (G(L)->meter) h = meter_hash(G(L)->meter, str, l); else @"),
    // Work.
    ("lvm.c", "const Instruction *pc;", "@ Meter *const meter = G(L)->meter;"),
    ("lvm.c", "if ((L->hookmask & (LUA_MASKLINE | LUA_MASKCOUNT)) &&",
        "if (meter && (meter->fuel -= meter->weight) < 0) Protect(meter_poll(L));\n@"),
    ("lmem.c", "block = (*g->frealloc)(g->ud, block, osize, nsize);",
        "meter_charge(L, nsize / METER_BYTES); if (g->meter) block = meter_realloc(L, block, osize, nsize); else @"),
    ("llex.c", "void luaX_next (LexState *ls) {", "@ meter_spend(ls->L, 4);"),
    ("lcode.c", "while ((next = getjump(fs, list)) != NO_JUMP)", "while (meter_spend(fs->L, 1), (next = getjump(fs, list)) != NO_JUMP)"),
    ("lauxlib.c", "static void adjuststack (luaL_Buffer *B) {", "@ meter_spend(B->L, LUAL_BUFFERSIZE / METER_BYTES);"),
    ("ltablib.c", "#include \"lualib.h\"",
        "@\n#include \"lstate.h\"\n#define lua_rawgeti(L, t, n) (meter_step(L), lua_rawgeti(L, t, n))"),
    ("lstrlib.c", "init: /* using goto's to optimize tail recursion */", "@ meter_spend(ms->L, 1); meter_check_stack(ms->L);"),
    ("lstrlib.c", "do {  /* look for a `]' */", "@ meter_spend(ms->L, 1);"),
    ("lstrlib.c", "while (++s < ms->src_end) {", "@ meter_spend(ms->L, 1);"),
    ("lstrlib.c", "while ((s+i)<ms->src_end && singlematch(uchar(*(s+i)), p, ep))", "@ meter_spend(ms->L, ep - p),"),
    ("lstrlib.c", "if (s<ms->src_end && singlematch(uchar(*s), p, ep))", "@ meter_spend(ms->L, ep - p),"),
    ("lstrlib.c", "if ((size_t)(ms->src_end-s) >= len &&", "@ (meter_spend(ms->L, len / METER_BYTES), 1) &&"),
    ("lstrlib.c", "const char *news = lua_tolstring(ms->L, 3, &l);", "@ meter_spend(ms->L, l);"),
    ("lstrlib.c", "*lmemfind (", "@lua_State *L, "),
    ("lstrlib.c", "= lmemfind(", "@L, "),
    ("lstrlib.c", "init++;   /* 1st char is already checked */", "@ meter_spend(L, 1 + l2 / METER_BYTES);"),
    // Memory.
    ("lstate.c", "lua_assert(g->totalbytes == sizeof(LG));", "meter_free_spare(L); @"),
    ("lstring.c", "size_t l1;", "@ meter_reserve(L, l, l); meter_charge(L, l / METER_BYTES);"),
    ("lzio.c", "if (n > buff->buffsize) {", "@ meter_reserve(L, n, n);"),
    ("ltable.c", "static void resize (lua_State *L, Table *t, int nasize, int nhsize) {",
        "@ meter_reserve(L, nasize * sizeof(TValue) + nhsize * sizeof(Node), 2 * (size_t)nasize + 16 * (size_t)nhsize);"),
    // Stacks. Rust code must be able to refer to all arguments of a call, so only `unpack` keeps the limit of values.
    ("ldo.c", "if (++L->nCcalls >= LUAI_MAXCCALLS) {", "meter_check_stack(L); @"),
    ("lapi.c", "(L->top - L->base + size) > LUAI_MAXCSTACK", "(!G(L)->meter && @)"),
    ("lbaselib.c", "if (i > e) return 0;",
        "@ if (G(L)->meter && (long long)e - i + lua_gettop(L) >= LUAI_MAXCSTACK) return luaL_error(L, \"too many results to unpack\");"),
    // Errors of functions in Rust.
    ("ldo.c", "n = (*curr_func(L)->c.f)(L);", "@ if (G(L)->meter && G(L)->meter->raises && L->allowhook) meter_raise(L);"),
    // The error of a finalizer must not jump over the Rust code that has made the collector run.
    ("lgc.c", "luaD_call(L, L->top - 2, 0);", "if (g->meter) { if (lua_pcall(L, 1, 0, 0)) L->top--; } else @"),
    // Read-only tables.
    ("lvm.c", "TValue *oldval = luaH_set(L, h, key);", "meter_check_writable(L, h); @"),
    ("lapi.c", "setobj2t(L, luaH_set(L, hvalue(t), L->top-2), L->top-1);", "meter_check_writable(L, hvalue(t)); @"),
    ("lapi.c", "setobj2t(L, luaH_setnum(L, hvalue(o), n), L->top-1);", "meter_check_writable(L, hvalue(o)); @"),
    ("lapi.c", "hvalue(obj)->metatable = mt;", "meter_check_writable(L, hvalue(obj)); @"),
];

fn main() {
    println!("cargo::rerun-if-changed=lua");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let changed = out.join("changed");
    fs::create_dir_all(&changed).expect("a directory for Lua");
    let mut files = Vec::new();
    for entry in fs::read_dir(source_directory(&out)).expect("Lua's sources") {
        let path = entry.expect("a file of Lua").path();
        let name = path.file_name().expect("a name");
        let mut source = fs::read_to_string(&path).expect("a file of Lua");
        for (file, text, replacement) in FIXES.iter().chain(CHANGES).filter(|change| name == change.0) {
            assert_eq!(source.matches(text).count(), 1, "`{text}` in {file}");
            source = source.replace(text, &replacement.replace('@', text));
        }
        fs::write(changed.join(name), source).expect("a changed file of Lua");
        if path.extension().is_some_and(|extension| extension == "c") {
            files.push(changed.join(name));
        }
    }
    files.sort();
    // These are the options of `lua-src`, with which released programs were built. They decide whether the compiler
    // fuses the multiplication and subtraction of Lua's `%`, and thus what the scripts in old logs compute.
    let mut build = cc::Build::new();
    if matches!(env::var("OPT_LEVEL").as_deref(), Ok("0" | "1")) {
        build.opt_level(2);
    }
    build.define("LUA_USE_LINUX", None).flag_if_supported("-fno-common").includes([Path::new("lua"), &changed]);
    let own = build.clone().warnings(true).files(["lua/meter.c", "lua/stack.c"]).compile_intermediates();
    build
        .warnings(false)
        .files(files)
        .objects(own)
        // The linker comes to `mlua` after this library.
        .link_lib_modifier("+whole-archive")
        .compile("lua");
}

/// Finds Lua's sources. `lua-src` does not tell where they are, so this has it run the preprocessor, which does.
#[allow(unsafe_code)]
fn source_directory(out: &Path) -> PathBuf {
    let probe = out.join("probe");
    let flags = env::var_os("CFLAGS").unwrap_or_default();
    let mut listing = flags.clone();
    listing.push(" -MM");
    // SAFETY: No other thread runs before or after the build.
    unsafe { env::set_var("CFLAGS", listing) };
    // Whether the output makes a library does not matter.
    let built = lua_src::Build::new().out_dir(&probe).try_build(lua_src::Lua51);
    // SAFETY: As above.
    unsafe { env::set_var("CFLAGS", flags) };
    let files = fs::read_dir(probe.join("lib")).into_iter().flatten();
    // Each file has a rule for `make`, in which spaces in names are escaped.
    let found = files.flatten().find_map(|file| {
        let rule = fs::read_to_string(file.path()).ok()?.replace("\\ ", "\0");
        let header = rule.split_whitespace().find(|it| it.ends_with("/lua.h"))?;
        Some(Path::new(&header.replace('\0', " ")).parent()?.to_owned())
    });
    found.unwrap_or_else(|| panic!("cannot find Lua's sources: {built:?}"))
}
