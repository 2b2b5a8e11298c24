//! The Lua interpreter that runs clients' scripts. A script can do nothing but compute, and send commands.
//!
//! The interpreter is Luau, made for programs of strangers: a run can be interrupted at each call and in each loop.
//! Each run has an interpreter of its own, so scripts can't leave anything behind. A run blocks its thread until the
//! script ends, or until its caller says that it is over.

use std::rc::Rc;

use bytes::Bytes;
use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Error, Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState};

use super::json;
use super::name_of;
use crate::decode::MAX_COMMAND_BYTES;
use crate::numbers::write_float;
use crate::reply::Reply;

// Luau's errors are C++ exceptions, which end the process at a frame that can't unwind. Tests always unwind, so none of them
// would notice.
#[cfg(panic = "abort")]
compile_error!("with `panic = \"abort\"`, an error in a client's script would end the node");

/// Most memory that a script can have, in bytes.
const MOST_MEMORY: usize = 32 << 20;

/// Deepest nesting of tables in an answer.
const DEEPEST: usize = 32;

/// Most bytes in an answer. The same table may be in it many times.
const MOST_IN_ANSWER: usize = 16 << 20;

/// Bytes that each item of an answer counts beside its text.
const ITEM_BYTES: usize = 32;

/// Statement that is put before a script: only comments before the first statement set options of the compiler.
const NO_OPTIONS: &[u8] = b"do end ";

/// Sets up the globals of a script, and runs it.
const PRELUDE: &str = include_str!("prelude.lua");

/// A script with its arguments.
#[derive(Debug, Clone)]
pub(super) struct Script {
    pub(super) text: Bytes,
    pub(super) keys: Vec<Bytes>,
    pub(super) arguments: Vec<Bytes>,
    /// Whether commands that write are refused.
    pub(super) only_reads: bool,
}

/// The answer of a script. `Err`: it has failed, and its changes don't count. An error that it returns is no failure.
pub(super) type Ended = Result<Reply, Reply>;

/// Runs a script and returns its answer. `ask` carries out a command; `is_over` says when to give up.
pub(super) fn run(
    script: &Script,
    ask: impl Fn(Vec<Bytes>) -> Reply + 'static,
    is_over: Rc<dyn Fn() -> bool>,
) -> Ended {
    let given_up = is_over.clone();
    match try_run(script, ask, is_over) {
        _ if given_up() => Err(took_too_long()),
        Ok(ended) => ended,
        Err(why) => Err(error(&first_line(&why))),
    }
}

/// Returns the answer of a script whose time is over.
pub(super) fn took_too_long() -> Reply {
    error("the script took too long; nothing was changed")
}

/// Returns an error without the places in the interpreter where it came from.
fn first_line(error: &Error) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().to_owned()
}

fn try_run(
    script: &Script,
    ask: impl Fn(Vec<Bytes>) -> Reply + 'static,
    is_over: Rc<dyn Fn() -> bool>,
) -> mlua::Result<Ended> {
    let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    lua.set_memory_limit(MOST_MEMORY)?;
    let (ends, ends_encoding, ends_answer) = (is_over.clone(), is_over.clone(), is_over.clone());
    let ends = lua.create_function(move |_, ()| Ok(ends()))?;
    lua.set_interrupt(move |_| {
        if is_over() {
            Err(Error::runtime("the script took too long"))
        } else {
            Ok(VmState::Continue)
        }
    });
    let ask = lua.create_function(move |lua, words: Variadic<Value>| {
        // The same text may be given many times, so it is counted before it is copied.
        let texts = words.iter().filter_map(Value::as_string);
        if texts.map(|text| text.as_bytes().len()).sum::<usize>() > MAX_COMMAND_BYTES {
            let why = format!("a command has {MAX_COMMAND_BYTES} bytes at most");
            return to_lua(lua, error(&why));
        }
        let words: Option<Vec<Bytes>> = words.iter().map(word).collect();
        let reply = match words {
            Some(words) if !words.is_empty() => ask(words),
            Some(_) => error("Please specify at least one argument for this redis lib call"),
            None => error("Lua redis lib command arguments must be strings or integers"),
        };
        to_lua(lua, reply)
    })?;
    let sha1hex = lua.create_function(|_, text: LuaString| Ok(name_of(&text.as_bytes())))?;
    let encode = lua.create_function(move |lua, value: Value| {
        let text = json::encode(&value, &*ends_encoding).map_err(Error::runtime)?;
        lua.create_string(text)
    })?;
    let decode = lua.create_function(|lua, text: LuaString| {
        let text = text.as_bytes();
        if text.len() > json::LONGEST {
            return Err(Error::runtime("the JSON text is too long"));
        }
        json::decode(lua, &text).map_err(Error::runtime)
    })?;
    let body = compile(&lua, &script.text).map_err(|error| {
        Error::runtime(format!("Error compiling script: {}", first_line(&error)))
    })?;
    let prelude: Function = lua.load(PRELUDE).set_name("@prelude").into_function()?;
    let (keys, arguments) = (list(&lua, &script.keys)?, list(&lua, &script.arguments)?);
    let null = Value::NULL;
    let (is_done, result): (bool, Value) = prelude.call((
        ask, sha1hex, encode, decode, null, ends, keys, arguments, body,
    ))?;
    let mut left = Left {
        bytes: MOST_IN_ANSWER,
        is_over: &*ends_answer,
    };
    Ok(match to_reply(&result, DEEPEST, &mut left) {
        Some(reply) if is_done => Ok(reply),
        Some(raised) => Err(raised),
        None => Err(error("the script's answer is too large")),
    })
}

/// Compiles a script without optimising it.
///
/// No limit holds for the compiler. If it optimises, it joins texts and copies functions to their calls, so that a small
/// script can take gigabytes. A script could ask for that with a comment at its start, or with an attribute (`@native`).
fn compile(lua: &Lua, text: &[u8]) -> mlua::Result<Function> {
    let compiler = Compiler::new().set_optimization_level(0);
    let to_code = |text: &[u8]| {
        let code = compiler.compile([NO_OPTIONS, text].concat());
        code.map_err(|error| match error {
            Error::SyntaxError { message, .. } => Error::external(format!("user_script:{message}")),
            other => other,
        })
    };
    if text.contains(&b'@') {
        // Outside of texts and comments, where it would begin an attribute, this sign is a mistake.
        let masked = |byte: &u8| if *byte == b'@' { b'$' } else { *byte };
        to_code(&text.iter().map(masked).collect::<Vec<u8>>())?;
    }
    let code = to_code(text)?;
    let chunk = lua.load(&code[..]).set_name("@user_script");
    chunk.set_mode(ChunkMode::Binary).into_function()
}

fn error(text: &str) -> Reply {
    Reply::Error(format!("ERR {text}"))
}

fn list(lua: &Lua, words: &[Bytes]) -> mlua::Result<Table> {
    let all = lua.create_table_with_capacity(words.len(), 0)?;
    for word in words {
        all.raw_push(lua.create_string(word)?)?;
    }
    Ok(all)
}

/// Returns an argument of a command as text; `None` if it is neither text nor a number.
fn word(value: &Value) -> Option<Bytes> {
    match value {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Some(number.to_string().into()),
        Value::Number(number) => Some(write_float(*number).into()),
        _ => None,
    }
}

/// Converts the answer of a command as Redis does: what is absent is `false`.
fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    let named = |name: &str, text: &str| {
        let table = lua.create_table()?;
        table.raw_set(name, text)?;
        Ok(Value::Table(table))
    };
    let text = |bytes: &[u8]| lua.create_string(bytes).map(Value::String);
    let sequence = |items: Vec<Reply>| {
        let all = lua.create_table_with_capacity(items.len(), 0)?;
        for item in items {
            all.raw_push(to_lua(lua, item)?)?;
        }
        Ok(Value::Table(all))
    };
    match reply {
        Reply::Status(status) => named("ok", status),
        Reply::Word(status) => named("ok", &status),
        Reply::Error(error) => named("err", &error),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Bytes(bytes) => text(&bytes),
        Reply::Text(written) => text(written.as_bytes()),
        Reply::Float(number) => text(write_float(number).as_bytes()),
        Reply::Null | Reply::NullList => Ok(Value::Boolean(false)),
        Reply::List(items) | Reply::Set(items) | Reply::Push(items) | Reply::Several(items) => {
            sequence(items)
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            sequence(pairs.into_iter().flat_map(<[Reply; 2]>::from).collect())
        }
    }
}

/// What the conversion of an answer may still use.
struct Left<'a> {
    bytes: usize,
    is_over: &'a dyn Fn() -> bool,
}

impl Left<'_> {
    fn take(&mut self, bytes: usize) -> Option<()> {
        self.bytes = self.bytes.checked_sub(bytes)?;
        Some(())
    }
}

/// Converts a script's result as Redis does: numbers lose their fraction, a table ends before its first `nil`, and what is
/// nested too deeply becomes an error.
/// `None` if the result is too large, or the time is over.
fn to_reply(value: &Value, deepest: usize, left: &mut Left<'_>) -> Option<Reply> {
    left.take(ITEM_BYTES)?;
    Some(match value {
        Value::Integer(number) => Reply::Integer(*number),
        #[expect(clippy::cast_possible_truncation, reason = "Redis does the same")]
        Value::Number(number) => Reply::Integer(*number as i64),
        Value::Boolean(true) => Reply::Integer(1),
        Value::String(text) => {
            let text = text.as_bytes();
            left.take(text.len())?;
            Reply::Bytes(Bytes::copy_from_slice(&text))
        }
        Value::Table(table) => table_to_reply(table, deepest, left)?,
        _ => Reply::Null,
    })
}

/// Converts a table like [`to_reply`]. It is a list, unless one of its fields names another kind of answer.
fn table_to_reply(table: &Table, deepest: usize, left: &mut Left<'_>) -> Option<Reply> {
    let field = |name: &str| table.raw_get::<Value>(name).unwrap_or_default();
    let text = |name: &str| field(name).as_string().map(LuaString::to_string_lossy);
    if let Some(error) = text("err") {
        left.take(error.len())?;
        return Some(Reply::Error(error));
    }
    if let Some(status) = text("ok") {
        left.take(status.len())?;
        return Some(Reply::Word(status));
    }
    match field("double") {
        Value::Integer(number) => return Some(Reply::Float(number as f64)),
        Value::Number(number) => return Some(Reply::Float(number)),
        _ => {}
    }
    let Some(deepest) = deepest.checked_sub(1) else {
        return Some(error("reached lua stack limit"));
    };
    let (map, set) = (field("map"), field("set"));
    // Their empty slots cost time, but no bytes.
    if (map.is_table() || set.is_table()) && (left.is_over)() {
        return None;
    }
    let mut convert = |value: &Value| to_reply(value, deepest, left);
    if let Value::Table(map) = map {
        let pairs = map.pairs::<Value, Value>().map(|pair| {
            let (name, value) = pair.ok()?;
            Some((convert(&name)?, convert(&value)?))
        });
        return pairs.collect::<Option<_>>().map(Reply::Map);
    }
    if let Value::Table(set) = set {
        let members = set.pairs::<Value, Value>();
        let members = members.map(|pair| convert(&pair.ok()?.0));
        return members.collect::<Option<_>>().map(Reply::Set);
    }
    let items = table.sequence_values::<Value>();
    let items = items.map(|item| convert(&item.ok()?));
    items.collect::<Option<_>>().map(Reply::List)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs a script whose commands are answered with their own words.
    fn answer(text: &'static str) -> Reply {
        let script = Script {
            text: Bytes::from_static(text.as_bytes()),
            keys: vec!["k".into()],
            arguments: vec!["7".into(), "b".into()],
            only_reads: false,
        };
        let looks = Cell::new(0);
        let is_over = move || {
            looks.set(looks.get() + 1);
            looks.get() > 100
        };
        let echo = |words: Vec<Bytes>| match &words[0][..] {
            b"fail" => error("no way"),
            b"none" => Reply::Null,
            b"large" => Reply::Bytes(vec![0_u8; MOST_MEMORY].into()),
            _ => Reply::list(words),
        };
        run(&script, echo, Rc::new(is_over)).unwrap_or_else(|raised| raised)
    }

    #[test]
    fn answers_are_converted_as_redis_does() {
        let [a, b] = ["a", "b"].map(Reply::word);
        let endless = (0..DEEPEST).fold(error("reached lua stack limit"), |inner, _| {
            Reply::List(vec![inner])
        });
        for (text, expected) in [
            ("return 3.99", Reply::Integer(3)),
            (
                "return {1, {'a'}, nil, 'b'}",
                Reply::List(vec![Reply::Integer(1), Reply::List(vec![a])]),
            ),
            ("return {ok = 'FINE'}", Reply::Word("FINE".to_owned())),
            (
                "return redis.error_reply('MY own')",
                Reply::Error("MY own".to_owned()),
            ),
            ("return redis.call('none') == false", Reply::Integer(1)),
            ("return nil", Reply::Null),
            ("return {double = 1.5}", Reply::Float(1.5)),
            ("return {double = 2}", Reply::Float(2.0)),
            (
                "return {map = {k = 1}}",
                Reply::Map(vec![(Reply::word("k"), Reply::Integer(1))]),
            ),
            (
                "return {set = {k = true}}",
                Reply::Set(vec![Reply::word("k")]),
            ),
            ("local t = {} t[1] = t return t", endless),
            ("return ARGV[2]", b),
            (
                "return redis.call('get', KEYS[1], 1, 2.5)",
                Reply::list(["get", "k", "1", "2.5"].map(Bytes::from)),
            ),
            (
                "return cjson.encode({1, cjson.decode('[null]')[1] == cjson.null})",
                Reply::word("[1,true]"),
            ),
            (
                "return redis.sha1hex('')",
                Reply::word("da39a3ee5e6b4b0d3255bfef95601890afd80709"),
            ),
        ] {
            assert_eq!(answer(text), expected, "{text}");
        }
    }

    #[test]
    fn errors_of_commands_end_a_script_unless_it_catches_them() {
        let failed = error("no way");
        assert_eq!(answer("redis.call('fail') return 1"), failed);
        assert_eq!(answer("return redis.pcall('fail')"), failed);
        assert_eq!(
            answer("return redis.pcall('fail').err"),
            Reply::word("ERR no way")
        );
        assert_eq!(
            answer("local ok, e = pcall(redis.call, 'fail') return e"),
            Reply::word("ERR no way")
        );
    }

    #[test]
    fn errors_are_texts_and_nothing_else_is_an_error() {
        for text in ["error({err = true})", "return redis.error_reply({})"] {
            assert!(matches!(answer(text), Reply::Error(_)), "{text}");
        }
        for text in [
            "local _, e = pcall(redis.call, 'fail') return type(e)",
            "local _, e = pcall(redis.call, 'large') return type(e)",
            "local _, kind = xpcall(redis.pcall, type, 'large') return kind",
            "local _, e = pcall(cjson.decode, 'x') return type(e)",
            "local _, kind = xpcall(cjson.encode, type, type) return kind",
        ] {
            assert_eq!(answer(text), Reply::word("string"), "{text}");
        }
        assert_eq!(answer("return {err = 0}"), Reply::List(Vec::new()));
        assert_eq!(answer("return redis.error_reply('-ERR no')"), error("no"));
        assert_eq!(answer("return redis.error_reply('no')"), error("no"));
    }

    #[test]
    fn functions_of_the_libraries_do_not_go_on_for_hours() {
        for (text, part) in [
            ("table.sort(table.create(999, 'a'))", "took too long"),
            ("table.sort(table.create(999, 1), select)", "took too long"),
            ("table.move({}, 1, 1e6, 3)", "attempt to call a nil"),
            ("local s = ('a'):rep(1e5) s:match(s)", "to search"),
            ("local s = ('a'):rep(1e5) s:gmatch(s)", "to search"),
            ("local s = ('a'):rep(1e5) s:gsub(s, '')", "to search"),
        ] {
            let answer = format!("{:?}", answer(text));
            assert!(answer.contains(part), "{text}: {answer}");
        }
        let sorted = answer("local t = {2, 3, 1} table.sort(t) return table.concat(t)");
        assert_eq!(sorted, Reply::word("123"));
    }

    /// The compiler has no limits, so it must not compute what the script only describes: here, texts of 40 MB.
    #[test]
    fn a_script_can_not_have_the_compiler_compute() {
        let texts: Vec<String> = (0..10_000).map(|at| format!("a .. '{at}'")).collect();
        let (long, texts) = ("x".repeat(4_000), texts.join(","));
        let rest = format!("local a = '{long}' local function f() return {{{texts}}} end return 1");
        let after = |start: &str| answer(format!("{start}\n{rest}").leak());
        for start in ["", "--!optimize 2", "--!native", "local b = '@native'"] {
            assert_eq!(after(start), Reply::Integer(1), "{start}");
        }
        for start in ["@native", "@[ native ]"] {
            let refused = format!("{:?}", after(&format!("{start} local function g() end")));
            assert!(refused.contains("user_script:1:"), "{start}: {refused}");
        }
        assert_eq!(answer("return 'a@b'"), Reply::word("a@b"));
    }

    #[test]
    fn a_script_gets_at_nothing_and_ends() {
        for (text, part) in [
            ("x = 1", "create global variable 'x'"),
            ("return os.time()", "nonexistent global variable 'os'"),
            (
                "while true do xpcall(function() while true do end end, function() while true do end end) end",
                "took too long",
            ),
            (
                "return string.find(('a'):rep(30000), ('.-'):rep(20) .. 'b')",
                "took too long",
            ),
            (
                "local s, t = ('x'):rep(1e6), {} for i = 1, 3000 do t[i] = s end return cjson.encode(t)",
                "too long",
            ),
            (
                "return loadstring('return 1')",
                "nonexistent global variable 'loadstring'",
            ),
            ("return io", "nonexistent global variable 'io'"),
            ("return 1 +", "Error compiling script"),
            ("\u{1b}Lua", "Error compiling script"),
            ("while true do end", "took too long"),
            (
                "while true do pcall(function() while true do end end) end",
                "took too long",
            ),
            ("return string.rep('x', 100000000)", "not enough memory"),
            (
                "local t = {'x'} for i = 1, 30 do t = {t, t} end return t",
                "too large",
            ),
            (
                "return table.create(5e5, {set = table.create(1e6)})",
                "took too long",
            ),
            (
                "return table.create(50, {map = {k = ('x'):rep(1e6)}})",
                "too large",
            ),
            (
                "return table.create(300, {ok = ('x'):rep(1e6)})",
                "too large",
            ),
            (
                "return table.create(300, {err = ('x'):rep(1e6)})",
                "too large",
            ),
            (
                "return redis.call('ping', unpack(table.create(500, ('x'):rep(1e6))))",
                "bytes at most",
            ),
            (
                "return redis.call(unpack(table.create(100001, 'x')))",
                "arguments at most",
            ),
            (
                "return cjson.encode(table.create(5e5, table.create(1e6)))",
                "took too long",
            ),
            (
                "return (('a'):rep(1e7)):find(('a'):rep(5e6) .. 'b', 1, true)",
                "too long to search",
            ),
            (
                "return (('a'):rep(1e7)):split(('a'):rep(5e6) .. 'b')",
                "too long to search",
            ),
            ("return cjson.decode('x')", "expected value"),
            (
                // The memory is used up before the mistake at the end is seen.
                r#"return cjson.decode('[' .. ('{"":0},'):rep(59e4) .. 'x')"#,
                "not enough memory",
            ),
            ("return redis.call({})", "must be strings or integers"),
            ("return redis.call()", "at least one argument"),
        ] {
            let Reply::Error(error) = answer(text) else {
                panic!("{text} has no error");
            };
            assert!(
                error.starts_with("ERR ") && error.contains(part),
                "{text}: {error}"
            );
        }
    }
}
