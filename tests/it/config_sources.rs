//! Configuration from properties files, TOML, the environment and flags.
