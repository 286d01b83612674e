//! Where tokens and the pepper come from.

pub mod hashicorp_vault;
pub mod openbao;
pub mod secrets;
mod vault_lockout;
