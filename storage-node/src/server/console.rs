//! The console: read-only pages for a browser that show the data of the HTTP API. They are compiled into the program,
//! so every node has them, and they only contact the node that they came from.
//!
//! Leaves to others: the pages themselves (`console/` in the root folder), and the data that they show (`http`).

use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, LOCATION, VARY};
use http::{StatusCode, Uri};
use xxhash_rust::xxh3::xxh3_64;

use super::http::etag;
use super::unserved;

/// Path of the first page; all files are below it.
const BASE: &str = "/console/";

/// Paths that exist, named in the answer to unknown ones.
const SERVED: &str = "/console/";

macro_rules! files {
    ($($path:literal),+ $(,)?) => {
        &[$(($path, include_str!(concat!("../../console/", $path)))),+]
    };
}

/// Paths below [`BASE`] and contents of all files.
const FILES: &[(&str, &str)] = files![
    "index.html",
    "app.css",
    "icon.svg",
    "app.mjs",
    "copies.mjs",
    "lately.mjs",
    "live.mjs",
    "parts.mjs",
    "picture.mjs",
    "quorum.mjs",
    "ring.mjs",
    "rumors.mjs",
    "value.mjs",
    "words.mjs",
    "pages/data.mjs",
    "pages/gossip.mjs",
    "pages/learn.mjs",
    "pages/learn/away.mjs",
    "pages/learn/quorum.mjs",
    "pages/learn/rumors.mjs",
    "pages/learn/write.mjs",
    "pages/now.mjs",
    "pages/ring.mjs",
    "vendor/LICENCES.txt",
    "vendor/preact-htm.mjs",
];

/// Security headers: they forbid content from other servers, injected scripts, and embedding in other pages.
const GUARDS: [(&str, &str); 3] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
];

/// Returns the router for the pages; browsers that ask for `/` are redirected to them. `served` tells all other clients
/// what the port serves.
pub(super) fn router(served: &'static str) -> Router {
    let home = async move |headers: HeaderMap| {
        if wants_a_page(&headers) {
            return to_the_first_page();
        }
        unserved::refuse(&headers, served)
    };
    Router::new()
        .route("/", any(home))
        .route("/console", get(async || to_the_first_page()))
        .route(BASE, get(file))
        .route("/console/{*file}", get(file))
}

fn wants_a_page(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

/// Redirects to the first page. The address is relative, so it also works behind a proxy that adds a path prefix.
fn to_the_first_page() -> Response {
    let there = [(LOCATION, "console/"), (VARY, "accept")];
    (StatusCode::FOUND, there).into_response()
}

async fn file(uri: Uri, headers: HeaderMap) -> Response {
    let path = uri.path().strip_prefix(BASE).unwrap_or_default();
    let path = if path.is_empty() { "index.html" } else { path };
    let Some((_, text)) = FILES.iter().find(|(name, _)| *name == path) else {
        return unserved::refuse(&headers, SERVED);
    };
    let tag = format!("\"{:016x}\"", xxh3_64(text.as_bytes()));
    if etag::is_held(&headers, &tag) {
        return etag::tagged((StatusCode::NOT_MODIFIED, GUARDS), &tag);
    }
    etag::tagged((GUARDS, [(CONTENT_TYPE, media_type(path))], *text), &tag)
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("mjs") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    /// All files of a folder and of those in it, but the pages' own tests.
    fn files_in(folder: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(folder).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let paths = paths.filter(|path| !path.ends_with("tests"));
        let files = paths.flat_map(|path| {
            if path.is_dir() {
                files_in(&path)
            } else {
                vec![path]
            }
        });
        files.collect()
    }

    #[test]
    fn every_file_of_the_console_is_served_and_all_together_are_small() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        let mut there = files_in(&folder);
        there.sort();
        let mut served: Vec<_> = FILES.iter().map(|(path, _)| folder.join(path)).collect();
        served.sort();
        assert_eq!(there, served);
        let bytes: usize = FILES.iter().map(|(_, text)| text.len()).sum();
        assert!(
            bytes < 150_000,
            "{bytes} bytes are too many to load at once"
        );
    }

    #[test]
    fn libraries_of_others_have_licences_that_dependencies_may_have() {
        let allowed = include_str!("../../../deny.toml");
        let (_, licences) = FILES
            .iter()
            .find(|(path, _)| *path == "vendor/LICENCES.txt")
            .unwrap();
        let mut named = licences
            .lines()
            .filter_map(|line| line.trim().strip_prefix("SPDX-License-Identifier: "))
            .peekable();
        assert!(named.peek().is_some());
        for licence in named {
            assert!(allowed.contains(&format!("\"{licence}\",")), "{licence}");
        }
    }
}
