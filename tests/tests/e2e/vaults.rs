//! Where tokens and the pepper come from.

mod hashicorp_vault;
mod openbao;
mod secrets;
mod vault_lockout;
