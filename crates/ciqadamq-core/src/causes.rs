//! Formats an error with its causes.

use std::error::Error;

/// Formats an error and its causes as one line, separated by colons. Many libraries give the real reason only in a
/// cause. A cause that an error already quotes is not repeated.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let said = cause.to_string();
        if !text.contains(&said) {
            text.push_str(": ");
            text.push_str(&said);
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use thiserror::Error;

    use super::*;

    #[derive(Debug, Error)]
    #[error("{text}")]
    struct Step {
        text: &'static str,
        source: Option<Box<Step>>,
    }

    #[test]
    fn each_cause_appears_once() {
        let step = |text, source: Option<Step>| Step { text, source: source.map(Box::new) };
        let error = step("request failed", Some(step("connect: refused", Some(step("refused", None)))));
        assert_eq!(with_causes(&error), "request failed: connect: refused");
    }
}
