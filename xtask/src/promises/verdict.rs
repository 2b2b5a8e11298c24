//! Judges a promise by the output of its command. Pure.

use super::list::{Evidence, Promise};

/// How a command has ended.
pub(super) struct Outcome {
    pub(super) commit: String,
    pub(super) seconds: u64,
    /// Whether its exit code was 0.
    pub(super) passed: bool,
    pub(super) said: String,
}

/// Returns a promise's figures and its verdict. It is kept only if the command has passed, and all evidence is there.
pub(super) fn judge(
    promise: &Promise<'_>,
    outcome: Option<&Outcome>,
) -> (Vec<String>, &'static str) {
    let Some(Outcome { passed, said, .. }) = outcome else {
        return (Vec::new(), "**not run**");
    };
    let (mut figures, mut is_shown, mut is_missed) = (Vec::<Option<String>>::new(), *passed, false);
    for evidence in &promise.evidence {
        match evidence {
            Evidence::Tests(names) => figures.extend(names.iter().map(|name| tests(said, name))),
            Evidence::Line(texts) => figures.push(line(said, texts)),
            Evidence::Number(place, range) => {
                let found = figures
                    .last()
                    .and_then(|last| number(last.as_ref()?, *place));
                is_shown &= found.is_some();
                is_missed |= found.is_some_and(|found| !range.contains(&found));
            }
        }
    }
    is_shown &= figures.iter().all(Option::is_some);
    let figures: Vec<String> = figures.into_iter().flatten().collect();
    // Benchmarks mark a missed bar in its line, and go on.
    let verdict = if is_missed || figures.iter().any(|it| it.contains("MISSED")) {
        "**missed**"
    } else if is_shown {
        "kept"
    } else {
        "**not shown**"
    };
    (figures, verdict)
}

fn tests(said: &str, name: &str) -> Option<String> {
    let begins = format!("test {name}");
    let has_run = |line: &&str| line.contains(" ... ") && !line.contains(" ... ignored");
    let named = said.lines().filter(|line| line.starts_with(&begins));
    let count = named.filter(has_run).count();
    (count > 0).then(|| format!("{count} × `{name}`"))
}

fn line(said: &str, texts: &[&str]) -> Option<String> {
    let (mut lines, mut found) = (said.lines(), "");
    for text in texts {
        found = lines.find(|line| line.contains(text))?;
    }
    // What a test prints first follows its name, and paths are those of one machine.
    let words = found.rsplit(" ... ").next()?.split([' ', '|', '*', '`']);
    let words = words.filter(|word| !word.is_empty() && !word.starts_with('/'));
    Some(words.collect::<Vec<_>>().join(" "))
}

fn number(figure: &str, place: usize) -> Option<f64> {
    let words = figure.split([' ', ';', ',']);
    words.filter_map(|word| word.parse().ok()).nth(place)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promises::list::parse;

    const LIST: &str =
        "run a: true\npromise: fast\ntests: gets::\nline: gets >> ratio\nnumber 0 at most: 1.5";

    fn verdict(said: &str, passed: bool) -> &'static str {
        let outcome = Outcome {
            commit: String::new(),
            seconds: 1,
            passed,
            said: said.to_owned(),
        };
        judge(&parse(LIST).unwrap()[0].promises[0], Some(&outcome)).1
    }

    #[test]
    fn a_promise_is_kept_only_with_all_of_its_evidence() {
        let said = "ratio 9\ntest gets::one ... ok\nratio of p99: 1.4; noisy";
        assert_eq!(verdict(said, true), "kept");
        assert_eq!(verdict(said, false), "**not shown**");
        for (part, other, expected) in [
            ("1.4", "1.6", "**missed**"),
            ("noisy", "MISSED", "**missed**"),
            ("1.4", "unknown", "**not shown**"),
            ("ratio of", "share of", "**not shown**"),
            ("ok", "ignored", "**not shown**"),
        ] {
            assert_eq!(
                verdict(&said.replace(part, other), true),
                expected,
                "{other}"
            );
        }
    }
}
