//! Checks that modules of the storage node import only modules below them, in the order that the architecture document
//! lists for each crate. Cargo itself ensures that no crate imports one above it.
//!
//! Code for tests and simulations is ignored, because releases don't contain it.

use std::ffi::OsStr;
use std::path::Path;

use super::module_docs::is_test_module;
use super::{Finding, Source};

/// Document and heading with the list of modules, the highest first, in the first code block after the heading. Lines
/// without indentation name the folder of the modules below them.
const DOCUMENT: &str = "docs/architecture.md";
const HEADING: &str = "### Inside the storage node";

/// Names of files that are a crate's root, not modules of it.
const ROOTS: [&str; 2] = ["lib", "main"];

/// A top-level module of a crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Module<'a> {
    /// Folder of the crate's code.
    folder: &'a str,
    name: &'a str,
}

/// A module, with its line in the document.
type Layer<'a> = (Module<'a>, usize);

pub(super) fn check(sources: &[Source]) -> Vec<Finding> {
    let Some(document) = document(sources) else {
        return Vec::new();
    };
    let layers = layers(document);
    let modules: Vec<Module<'_>> = sources
        .iter()
        .filter_map(|source| place(source, &layers))
        .map(|(module, _)| module)
        .collect();
    let gone = layers
        .iter()
        .filter(|(module, _)| !modules.contains(module));
    let gone = gone.map(|(Module { folder, name }, line)| {
        let what = format!("`{name}` is no module of {folder}: take it out");
        document.finding(*line, what)
    });
    let imports = sources.iter().flat_map(|source| imports(source, &layers));
    gone.chain(imports).collect()
}

/// Prints the order of modules that is checked, a line for each crate.
pub(super) fn print(sources: &[Source]) {
    let layers = document(sources).map_or_default(layers);
    for of_crate in layers.chunk_by(|(one, _), (other, _)| one.folder == other.folder) {
        let names: Vec<_> = of_crate.iter().map(|(module, _)| module.name).collect();
        println!("{}: {}", of_crate[0].0.folder, names.join(" > "));
    }
}

fn document(sources: &[Source]) -> Option<&Source> {
    sources
        .iter()
        .find(|source| source.path == Path::new(DOCUMENT))
}

fn layers(document: &Source) -> Vec<Layer<'_>> {
    let is_fence = |line: &str| line.starts_with("```");
    let lines = document.text.lines().zip(1..);
    let list = lines
        .skip_while(|(line, _)| *line != HEADING)
        .skip_while(|(line, _)| !is_fence(line))
        .skip(1)
        .take_while(|(line, _)| !is_fence(line));
    let mut folder = "";
    list.filter_map(|(line, at)| {
        let name = line.split_whitespace().next()?;
        if !line.starts_with(' ') {
            folder = name;
            return None;
        }
        let name = name.trim_end_matches('/').trim_end_matches(".rs");
        Some((Module { folder, name }, at))
    })
    .collect()
}

/// Returns the listed top-level module that a file belongs to, and how many modules deep the file lies.
fn place<'a>(source: &'a Source, layers: &[Layer<'a>]) -> Option<(Module<'a>, usize)> {
    let mut folders = layers.iter().map(|(module, _)| module.folder);
    let folder = folders.find(|folder| source.path.starts_with(folder))?;
    let inside = source.path.strip_prefix(folder).ok()?;
    if !source.has_extension("rs") || is_test_module(source) {
        return None;
    }
    let mut names: Vec<&str> = inside.iter().filter_map(OsStr::to_str).collect();
    let file = names.pop()?.trim_end_matches(".rs");
    if file != "mod" {
        names.push(file);
    }
    let name = *names.first()?;
    (!ROOTS.contains(&name)).then_some((Module { folder, name }, names.len()))
}

/// Returns the forbidden imports of a file.
fn imports(source: &Source, layers: &[Layer<'_>]) -> Vec<Finding> {
    let Some((module, depth)) = place(source, layers) else {
        return Vec::new();
    };
    let (folder, module) = (module.folder, module.name);
    let layer = |name: &str| {
        let mut listed = layers.iter().map(|(module, _)| *module);
        listed.position(|listed| listed == Module { folder, name })
    };
    let Some(own) = layer(module) else {
        if depth > 1 {
            return Vec::new(); // its module's first file says it
        }
        let what =
            format!("`{module}` is not listed in {DOCUMENT}: do so, above all that it imports");
        return vec![source.finding(1, what)];
    };
    let mut findings = Vec::new();
    for (at, line) in released(&source.text) {
        if line.contains("crate::{") {
            findings.push(source.finding(at, "name one module in each `use crate::…`"));
        }
        for name in named(line, depth) {
            if layer(name).is_some_and(|other| other < own) {
                let what = format!(
                    "`{module}` imports `{name}`, which is above it in {DOCUMENT}: move what both use down to \
                     `{module}`, or the code that uses `{name}` to a higher module"
                );
                findings.push(source.finding(at, what));
            }
        }
    }
    findings
}

/// Returns the top-level modules of the crate that a line names, in a file that lies `depth` modules deep.
fn named(line: &str, depth: usize) -> Vec<&str> {
    let from_here = "super::".repeat(depth);
    let roots = ["crate::", from_here.as_str()];
    let paths = roots.iter().flat_map(|root| line.split(*root).skip(1));
    let is_over = |c: char| !c.is_alphanumeric() && c != '_';
    paths
        .filter_map(|path| path.split(is_over).next())
        .collect()
}

/// Returns the lines of code that are part of a release, with their numbers. Relies on rustfmt's indentation.
fn released(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // Indentation of the item that is being left out.
    let mut left_out: Option<usize> = None;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        if let Some(item) = left_out {
            let is_end = code.ends_with([';', ',', '}']) && !code.starts_with("#[");
            if indent == item && is_end {
                left_out = None;
            }
            return false;
        }
        if is_for_tests(code) {
            let is_whole_file = code.starts_with("#!");
            left_out = Some(if is_whole_file { usize::MAX } else { indent });
            return false;
        }
        !code.starts_with("//")
    })
}

/// Returns whether an attribute excludes the following item from releases.
fn is_for_tests(code: &str) -> bool {
    let is_condition = code.starts_with("#[cfg(") || code.starts_with("#![cfg(");
    let names_tests = code.contains("(test") || code.contains("\"simulation\"");
    is_condition && names_tests && !code.contains("not(")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source {
            path: path.into(),
            text: text.to_owned(),
        }
    }

    /// Returns the violations in a crate with the modules `upper` and `lower` and one more file.
    fn found(path: &str, text: &str) -> Vec<String> {
        let list = format!(
            "# A\n```\nx\n```\n{HEADING}\n```\nnode/src c\n upper/   a\n lower.rs b\nbase/src d\n upper/ e\n```\n"
        );
        let sources = [
            source(DOCUMENT, &list),
            source("node/src/lib.rs", "pub use crate::upper::A;"),
            source("node/src/upper/mod.rs", "use crate::lower::B;"),
            source("node/src/lower.rs", "pub struct B;"),
            source("base/src/upper/mod.rs", "pub struct C;"),
            source(path, text),
        ];
        let findings = check(&sources).into_iter();
        let shown = findings
            .map(|Finding { file, line, what }| format!("{}:{line}: {what}", file.display()));
        shown.collect()
    }

    #[test]
    fn an_import_against_the_order_is_found_however_it_is_written() {
        let file = "node/src/lower/part.rs";
        for import in [
            "use crate::upper::A;",
            "pub(crate) use crate::upper::{\n    A,\n};",
            "use super::super::upper::A;",
            "fn a() -> crate::upper::A {}",
        ] {
            let found = found(file, &format!("//! Part.\n{import}\n"));
            let [finding] = &found[..] else {
                panic!("{import}: {found:?}");
            };
            let expected = format!("{file}:2: `lower` imports `upper`, which is above it");
            assert!(finding.starts_with(&expected), "{finding}");
        }
        assert_eq!(found(file, "use crate::{lower::B, upper::A};").len(), 1);
    }

    #[test]
    fn imports_downwards_and_those_of_tests_are_fine() {
        let fine = "\
use super::upper::A;
// See crate::upper.
#[cfg(test)]
use crate::upper::A;
#[cfg(feature = \"simulation\")]
fn a(
    a: crate::upper::A,
) {
    a.go();
}
#[cfg(test)]
mod tests {
    use crate::upper::A;
}
";
        let none: [String; 0] = [];
        assert_eq!(found("node/src/lower/part.rs", fine), none);
        let import = "use crate::upper::A;";
        assert_eq!(found("node/src/lower/part_test.rs", import), none);
        let whole =
            format!("//! For tests.\n#![cfg(feature = \"simulation\")]\n{import}\n{import}");
        assert_eq!(found("node/src/lower/part.rs", &whole), none);
        assert_eq!(found("node/src/upper/a.rs", "use crate::lower::B;"), none);
        let after = format!("#[cfg(test)]\nuse crate::upper::A;\n{import}");
        assert_eq!(found("node/src/lower/part.rs", &after).len(), 1);
    }

    #[test]
    fn a_module_of_another_crate_may_have_the_name_of_one_above() {
        let none: [String; 0] = [];
        assert_eq!(
            found("base/src/upper/part.rs", "use crate::upper::C;"),
            none
        );
        let found = found("base/src/lower.rs", "pub struct B;");
        assert!(found[0].contains("`lower` is not listed in"), "{found:?}");
    }

    #[test]
    fn the_list_has_each_module_and_no_other() {
        let found = found("node/src/new/mod.rs", "use crate::lower::B;");
        assert!(found[0].contains("`new` is not listed in"), "{found:?}");
        assert_eq!(found.len(), 1);
        let list = format!("{HEADING}\n```\nnode/src\n gone/ c\n```\n");
        let gone = check(&[source(DOCUMENT, &list)]);
        assert_eq!((gone.len(), gone[0].line), (1, 4));
    }
}
