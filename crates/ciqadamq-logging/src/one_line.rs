//! The limits of a line in the human format.

use std::io::Write;

/// Keeps each record on one line of limited length. The engine logs a client's text unescaped, so a line break in it
/// would let the client forge a log line. Each record must arrive in a single write.
pub(crate) struct OneLine<W>(pub(crate) W);

/// The maximum length of a line, in bytes.
pub(crate) const LINE_MAX: usize = 8 * 1024;

impl<W: Write> Write for OneLine<W> {
    fn write(&mut self, record: &[u8]) -> std::io::Result<usize> {
        let text = record.strip_suffix(b"\n").unwrap_or(record);
        let is_fine = text.len() <= LINE_MAX && !text.iter().any(|byte| matches!(byte, b'\n' | b'\r'));
        if is_fine {
            self.0.write_all(record)?;
        } else {
            // The text is cut before escaping, which saves work, and again afterwards, because escaping makes it
            // longer.
            let text = String::from_utf8_lossy(text);
            let line = text[..text.floor_char_boundary(LINE_MAX)].replace('\r', "\\r").replace('\n', "\\n");
            let (line, mark) = match line.len() > LINE_MAX || text.len() > LINE_MAX {
                true => (&line[..line.floor_char_boundary(LINE_MAX)], "..."),
                false => (&*line, ""),
            };
            self.0.write_all(format!("{line}{mark}\n").as_bytes())?;
        }
        Ok(record.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.0.flush()
    }
}
