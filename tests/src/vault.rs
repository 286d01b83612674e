//! Vaults for the tests: a mock of hyperion-vault that can simulate failures, and a real OpenBao. [`Load`] sends API
//! requests to the broker during a test.

mod hyperion;
mod load;
mod openbao;

pub use hyperion::{Hyperion, Mood};
pub use load::Load;
pub use openbao::OpenBao;
