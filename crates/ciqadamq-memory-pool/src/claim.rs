//! The memory that a message or a request asks for.

/// A connection may have one message of this size on its way without a permit, so a text waits for nobody.
pub const FREE_BYTES_MAX: usize = 4 << 10;
/// Messages and requests up to this size have a part of the pool to themselves. A batch of 100 texts has about 100 kB.
pub const SMALL_BYTES_MAX: usize = 256 << 10;
/// A connection may always read this much of an incomplete message. Its buffers take about as much anyway.
pub const UNCOUNTED_UPLOAD_BYTES: usize = 64 << 10;

/// A message is in memory as it has arrived and as the log encodes it. That was measured as 1.9 times its size.
const COST_PERCENT: usize = 190;
/// The route, the proposal and the response of one message, whatever its size is.
const MESSAGE_BYTES: usize = 1 << 10;

/// The size of a message or a request, and whether it is in memory already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    bytes: usize,
    pub(crate) is_upload: bool,
}

impl Claim {
    /// A message that has arrived whole.
    pub fn complete(bytes: usize) -> Self {
        Self { bytes, is_upload: false }
    }

    /// A body that is read only once it has its permit. When it has arrived, it needs the permit of a complete message.
    pub fn upload(bytes: usize) -> Self {
        Self { bytes, is_upload: true }
    }

    /// Whether it needs no permit, if its connection has no other message on its way.
    pub fn is_free(self) -> bool {
        self.bytes <= FREE_BYTES_MAX
    }

    pub(crate) fn is_small(self) -> bool {
        self.bytes <= SMALL_BYTES_MAX
    }

    pub(crate) fn cost(self) -> usize {
        if self.is_upload { self.bytes } else { self.cost_when_complete() }
    }

    pub(crate) fn cost_when_complete(self) -> usize {
        cost_of(self.bytes, 1)
    }
}

/// The memory of this many messages, which have `bytes` together.
pub(crate) fn cost_of(bytes: usize, messages: usize) -> usize {
    (bytes / 100).saturating_mul(COST_PERCENT).saturating_add(messages * MESSAGE_BYTES)
}
