//! Tests of the table of commands.

use std::collections::HashSet;

use super::*;

#[test]
fn names_are_found_in_any_case_and_have_one_meaning() {
    let names: HashSet<_> = all().map(|command| command.name).collect();
    assert_eq!(names.len(), all().count());
    for name in all().map(|command| command.name) {
        assert!(name.len() <= LONGEST_NAME && !name.contains(char::is_uppercase));
        assert_eq!(find(name.to_uppercase().as_bytes()).unwrap().name, name);
    }
    assert!(find(b"").is_none() && find(&[b'x'; 1_000]).is_none());
}

#[test]
fn keys_are_where_the_table_says() {
    for (line, expected) in [
        ("get a", "a"),
        ("ping", ""),
        ("mset a 1 b 2", "a b"),
        ("del a b c", "a b c"),
        ("blpop a b 5", "a b"),
        ("blmpop 5 2 a b left", "a b"),
        ("smove a b c", "a b"),
        ("bitop and a b c", "a b c"),
        ("object encoding a", "a"),
        ("sintercard 2 a b limit 3", "a b"),
        ("zunionstore x 2 a b weights 1 2", "x a b"),
        ("eval text 2 a b x", "a b"),
        ("eval text 0 x", ""),
        ("sintercard 99 a", "a"),
        ("sintercard -1 a", ""),
    ] {
        let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
        let command = find(&words[0]).unwrap();
        assert!(command.takes(words.len()), "{line}");
        assert_eq!(
            command.keys(&words).join(&b' '),
            expected.as_bytes(),
            "{line}"
        );
    }
}

#[test]
fn the_number_of_words_is_exact_or_the_least() {
    let takes = |name: &str, words| find(name.as_bytes()).unwrap().takes(words);
    assert!(takes("get", 2) && !takes("get", 1) && !takes("get", 3));
    assert!(takes("del", 2) && !takes("del", 1) && takes("del", 300));
}

#[test]
fn a_flag_counts_wherever_the_table_has_it() {
    for command in all() {
        let has = |flag| command.flags.split(' ').any(|given| given == flag);
        let name = command.name;
        assert_eq!(command.right() == Right::Write, has("write"), "{name}");
        assert_eq!(command.is_for_all(), has("no_auth"), "{name}");
    }
}
