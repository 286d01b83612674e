//! The arguments of `users import` and `users export`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub struct UsersImportArgs {
    /// CSV, JSON or JSON Lines with username, userid, and password or password_hash; optionally superuser, admin, disabled
    pub file: PathBuf,
    /// Print the changes and make none
    #[arg(long)]
    pub dry_run: bool,
    /// Leave existing users as they are
    #[arg(long)]
    pub skip_existing: bool,
    /// Ignore this column or JSON field; may be repeated
    #[arg(long, value_name = "NAME")]
    pub ignore_column: Vec<String>,
}

#[derive(Debug, Args)]
pub struct UsersExportArgs {
    /// The file to write, with mode 0600 [default: standard output]
    pub file: Option<PathBuf>,
    /// The format [default: by the file's extension, else json with --json, else csv]
    #[arg(long)]
    pub format: Option<UserFormat>,
    /// Include password hashes and RabbitMQ permissions, as another broker needs them; takes the replication token
    #[arg(long)]
    pub with_hashes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum UserFormat {
    Csv,
    Json,
    #[value(alias = "ndjson")]
    Jsonl,
}
