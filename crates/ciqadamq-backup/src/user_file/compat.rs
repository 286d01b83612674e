//! The released readers, which return their errors as text.

#![allow(deprecated)]

use super::{Options, Row, UserFile, parse};

/// Reads a file in any of the formats. Returns each user with its place, such as `row 3`, or else all problems.
#[deprecated(since = "2.4.0", note = "use `parse`, which returns typed errors")]
pub fn read(bytes: &[u8], ignored_columns: &[String]) -> Result<Vec<(String, Row)>, Vec<String>> {
    read_with(bytes, &Options { ignored_columns: ignored_columns.to_vec(), ..Options::default() }).map(|file| file.rows)
}

/// Like [`read`], with the options that the files of other brokers need.
#[deprecated(since = "2.4.0", note = "use `parse`, which returns typed errors")]
pub fn read_with(bytes: &[u8], options: &Options) -> Result<UserFile, Vec<String>> {
    parse(bytes, options).map_err(|errors| errors.iter().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_reader_returns_rows_or_the_released_texts() {
        let rows = read(b"username,password,mail\nann,pw,a@b\n", &["mail".into()]).unwrap();
        assert_eq!((rows[0].0.as_str(), rows[0].1.username.as_str()), ("row 2", "ann"));
        let problems = read(b"username,admin\nann,1\nann,0\nbob,2\n", &[]).err().unwrap();
        assert_eq!(
            problems,
            ["row 3: has the same `username` as row 2", "row 4: `admin` must be true or false, yes or no, or 1 or 0"]
        );
    }
}
