//! Turns the bytes of certificates, keys and settings into text, however an editor has saved them.

/// Returns the text of a file in UTF-8, or in UTF-16 if it begins with a byte order mark.
///
/// No such mark is left. A bundle of certificates has one where each of its files began.
pub fn text_of(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.replace('\u{feff}', "")
}
