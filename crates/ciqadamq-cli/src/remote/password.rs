//! Where a password comes from: a file, standard input, or a prompt.

use std::io::{IsTerminal, Read};

use ciqadamq_core::{PASSWORD_BYTES_MAX, file_text};

use super::Failure;
use crate::args::PasswordArgs;

/// The longest password, with room for UTF-16 and blank lines.
const BYTES_MAX: u64 = 3 * PASSWORD_BYTES_MAX as u64;

/// Reads the password. It must be UTF-8, because it is sent as JSON.
pub fn read(args: &PasswordArgs) -> Result<String, Failure> {
    let too_long =
        || Failure::Usage(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes; choose a shorter one"));
    let bytes = if let Some(file) = &args.password_file {
        ciqadamq_os::files::read(file, BYTES_MAX)
            .map_err(|error| Failure::Usage(format!("password file `{}`: {error}", file.display())))?
    } else if args.password_stdin {
        let mut bytes = Vec::new();
        let read = std::io::stdin().lock().take(BYTES_MAX + 1).read_to_end(&mut bytes);
        read.map_err(|error| Failure::Usage(format!("standard input: {error}")))?;
        bytes
    } else {
        return prompt();
    };
    if bytes.len() as u64 > BYTES_MAX {
        return Err(too_long());
    }
    let text = file_text(&bytes);
    let password = str::from_utf8(text.expose())
        .map_err(|_| Failure::Usage("the password is not UTF-8; save it as UTF-8 text".into()))?;
    if password.trim() != password || password.contains('\n') {
        eprintln!(
            "warning: the password has surrounding spaces or several lines; clients must send it exactly like that"
        );
    }
    match password.len() {
        0 => Err(Failure::Usage("the password is empty; give at least one character".into())),
        len if len > PASSWORD_BYTES_MAX => Err(too_long()),
        _ => Ok(password.to_owned()),
    }
}

/// Prompts for the password twice, without echo.
fn prompt() -> Result<String, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::Usage(
            "cannot prompt for the password without a terminal; use --password-file or --password-stdin".into(),
        ));
    }
    let ask = |text: &str| {
        rpassword::prompt_password(text).map_err(|error| Failure::Usage(format!("cannot read the password: {error}")))
    };
    let password = ask("Password: ")?;
    if password.is_empty() {
        return Err(Failure::Usage("the password is empty; give at least one character".into()));
    }
    if ask("Again: ")? != password {
        return Err(Failure::Usage("the passwords differ; nothing was changed".into()));
    }
    Ok(password)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn from_file(content: &[u8]) -> Result<String, Failure> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, content).unwrap();
        read(&PasswordArgs { password_file: Some(file), password_stdin: false })
    }

    #[test]
    fn line_endings_are_removed_and_spaces_stay() {
        assert_eq!(from_file(b" pass word \n").unwrap(), " pass word ");
        assert_eq!(from_file(b"x\r\n").unwrap(), "x");
        assert_eq!(from_file(b"x\n\n").unwrap(), "x");
        assert_eq!(from_file("p".repeat(512).as_bytes()).unwrap().len(), 512);
    }

    #[test]
    fn empty_overlong_and_binary_passwords_are_refused() {
        for bad in [b"".as_slice(), b"\n", &[b'x'; 513], &[0xff, 0xff]] {
            assert!(matches!(from_file(bad), Err(Failure::Usage(_))), "{bad:?}");
        }
    }
}
