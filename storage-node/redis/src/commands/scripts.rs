//! Commands for clients' scripts.

use crate::arguments::Arguments;
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::reply::Reply;
use crate::scripts;
use crate::session::Session;

/// `EVAL script numkeys [key ...] [argument ...]`.
pub(crate) async fn eval(call: &Call) -> Answered {
    let text = call.words.bytes(1);
    call.store.door.scripts.learn(&text)?;
    scripts::run(call, text).await
}

/// `EVALSHA sha1 numkeys [key ...] [argument ...]`.
pub(crate) async fn evalsha(call: &Call) -> Answered {
    let text = call.store.door.scripts.find(&call.words.bytes(1));
    // After this answer, clients send the text of the script with `EVAL`.
    let unknown = Failure::known("NOSCRIPT No matching script. Please use EVAL.");
    scripts::run(call, text.ok_or(unknown)?).await
}

/// `SCRIPT LOAD script|EXISTS sha1 [sha1 ...]|FLUSH [ASYNC|SYNC]`.
pub(crate) fn script(session: &mut Session, words: &Arguments) -> Answered {
    let scripts = &session.door.scripts;
    match words.rest(2) {
        [text] if words.is(1, "LOAD") => Ok(Reply::Bytes(scripts.learn(text)?.into())),
        names if words.is(1, "EXISTS") && !names.is_empty() => {
            let known = names.iter().map(|name| scripts.find(name));
            Ok(Reply::List(
                known.map(|text| Reply::flag(text.is_some())).collect(),
            ))
        }
        _ if words.is(1, "FLUSH") => {
            scripts.flush();
            Ok(Reply::OK)
        }
        _ => Err(words.unknown_subcommand()),
    }
}
