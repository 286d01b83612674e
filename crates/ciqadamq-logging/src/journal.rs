//! Standard output, with a priority before each line if systemd's journal reads it.
//!
//! The journal files a line without one as `info`. It removes the prefix, so JSON stays valid.

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Passes the writer of each record through `wrap`.
pub(super) struct Output<W> {
    is_journal: bool,
    wrap: fn(Line) -> W,
}

/// Writes one record.
pub(super) struct Line {
    prefix: &'static str,
}

impl<W> Output<W> {
    pub(super) fn new(is_journal: bool, wrap: fn(Line) -> W) -> Self {
        Self { is_journal, wrap }
    }
}

impl<W: Write> MakeWriter<'_> for Output<W> {
    type Writer = W;

    fn make_writer(&self) -> W {
        (self.wrap)(Line { prefix: "" })
    }

    fn make_writer_for(&self, record: &Metadata<'_>) -> W {
        let prefix = match *record.level() {
            _ if !self.is_journal => "",
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        };
        (self.wrap)(Line { prefix })
    }
}

impl Write for Line {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        let mut stdout = io::stdout().lock();
        stdout.write_all(std::mem::take(&mut self.prefix).as_bytes())?;
        stdout.write_all(record)?;
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}
