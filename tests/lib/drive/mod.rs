//! A drive in memory under a real file system. It can lose power, and can have limits on bytes and operations.
//!
//! | Module | Contents |
//! |---|---|
//! | `disk` | a disk that loses unflushed sectors |
//! | `mount` | a file system on that disk, through FUSE and a loop device |

pub mod disk;
pub mod mount;
