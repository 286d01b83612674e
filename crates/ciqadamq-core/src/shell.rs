//! Quotes a name for a command that a message suggests.

use std::path::Path;

/// Makes a name one word for a shell. Clients choose the names, and the operator may paste a remedy's command.
pub fn shell_word(name: &str) -> String {
    // Only a NUL can fail, which no command line can carry.
    shlex::try_quote(&name.replace('\0', "\u{fffd}")).unwrap_or_default().into_owned()
}

/// Makes a path one word for a shell.
pub fn shell_path(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_quoted_unless_a_shell_takes_it_literally() {
        let words = ["ann@example.com", "auth0|7", "a'; reboot", "$(reboot)", "", "a\0"].map(shell_word);
        assert_eq!(words, ["ann@example.com", "'auth0|7'", r#""a'; reboot""#, "'$(reboot)'", "''", "'a\u{fffd}'"]);
    }
}
