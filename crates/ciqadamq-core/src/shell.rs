//! Quotes a name for a command that a message suggests.

/// Makes a name one word for a shell. Clients choose the names, and the operator may paste a remedy's command.
pub fn shell_word(name: &str) -> String {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@/+:".contains(&byte));
    if is_plain { name.into() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_quoted_unless_a_shell_takes_it_literally() {
        let words = ["ann@example.com", "auth0|7", "a'; reboot"].map(shell_word);
        assert_eq!(words, ["ann@example.com", "'auth0|7'", r"'a'\''; reboot'"]);
    }
}
