//! An entry of the session log has a limited cost, in time and in memory.
