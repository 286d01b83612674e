//! Replaces the crate `protobuf-src`, through `[patch]` in the workspace's manifest.
//!
//! The routing plugin's build depends on that crate, which spends minutes on compiling the protobuf compiler, and needs
//! a C++ compiler for that. This one names a compiled copy instead. `.cargo/protoc` relies on Cargo downloading it.

use std::path::PathBuf;

/// The path of the protobuf compiler. On a platform without a compiled copy, it is that of the system.
pub fn protoc() -> PathBuf {
    protoc_bin_vendored::protoc_bin_path().unwrap_or_else(|_| "protoc".into())
}
