//! No request, command or file takes more memory or time than its job needs.
