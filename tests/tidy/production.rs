//! The code that the broker runs: the libraries' sources without tests.

use super::files::File;
use super::imports::module_path;
use super::rust::code_only;

/// Whether a file is part of a library, and not a test.
pub fn is_production(file: &File) -> bool {
    let module = module_path(&file.path);
    !module.is_empty() && !module.iter().any(|name| is_test_module(name))
}

fn is_test_module(name: &str) -> bool {
    matches!(name, "tests" | "testing" | "fixture") || name.ends_with("_tests")
}

/// The end of the item that starts at `start`: after its `;` or `,`, or after the brace that closes its body.
pub fn item_end(code: &[u8], start: usize) -> usize {
    let mut depth = 0;
    for (at, byte) in code.iter().enumerate().skip(start) {
        match byte {
            b'{' | b'(' | b'[' => depth += 1,
            b'}' if depth <= 1 => return at + 1,
            b'}' | b')' | b']' => depth -= 1,
            b';' | b',' if depth == 0 => return at + 1,
            _ => {}
        }
    }
    code.len()
}

/// The code of a file with its `#[cfg(test)]` items blanked out.
pub fn without_tests(file: &File) -> String {
    let code = code_only(&file.text);
    let mut kept = code.clone().into_bytes();
    for (start, _) in code.match_indices("#[cfg(test)]") {
        let item = &mut kept[start..item_end(code.as_bytes(), start)];
        item.iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
    }
    String::from_utf8(kept).expect("whole items were replaced by ASCII")
}
