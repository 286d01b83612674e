//! The code blocks of the operator's manual.

use std::fs;

/// The shell blocks between this heading and the next.
#[track_caller]
pub fn commands<const COUNT: usize>(page: &str, heading: &str) -> [String; COUNT] {
    blocks(page, heading, "sh")
}

#[track_caller]
pub fn blocks<const COUNT: usize>(page: &str, heading: &str, language: &str) -> [String; COUNT] {
    let text = fs::read_to_string(format!("{}/../docs/operating/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (_, rest) = text.split_once(&format!("# {heading}\n")).unwrap();
    let section = rest.split("\n##").next().unwrap();
    let fence = format!("```{language}\n");
    let blocks = section.split(&fence).skip(1).map(|block| block.split_once("```").unwrap().0.to_owned());
    Vec::from_iter(blocks).try_into().unwrap()
}
