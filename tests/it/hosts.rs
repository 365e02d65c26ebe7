//! Limits of the host: memory, locked memory, tasks, blocked system calls.
