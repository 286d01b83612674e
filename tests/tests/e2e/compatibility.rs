//! The interface and the data of the released version keep working. See `fixtures/README.md`.

mod data;
mod interface;
