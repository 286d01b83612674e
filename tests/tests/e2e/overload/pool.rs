//! One pool limits the memory of all messages on their way in.
