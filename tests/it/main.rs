//! The real binary: each test starts its own broker over its own folder and talks to it with a raw client.
//!
//! | file | what it shows |
//! |---|---|
//! | `acls` | creating, listing and deleting ACLs, and the ACL mode |
//! | `admin_commands` | `group`, `topic`, `cluster` and `bench` report the truth and escape text from clients |
//! | `arguments` | ambiguous arguments are refused before anything changes, and so are copies that would expire |
//! | `console` | the server of the web console: logins, browser checks and record routes |
//! | `search` | `ringlog search` and the key index |
//! | `debug_bundle` | `ringlog debug bundle`: planted secrets, frozen and stopped brokers |
//! | `audit` | the audit log |
//! | `authorization` | ACLs are enforced for every API and version |
//! | `backup` | backups and restores |
//! | `balancing` | the commands that balance, drain and configure a cluster |
//! | `batches` | large batches, and batches that expand a lot |
//! | `bench_sweep` | `ringlog bench sweep` writes its report and removes its scratch directories |
//! | `cli_files` | the subcommands that read a data folder |
//! | `cli_silence` | who writes and who reads while a broker stands still |
//! | `cli` | every subcommand as a process: exit status, JSON, one line for a failure |
//! | `client_commands` | `produce` and `consume` with files as editors save them, and Kafka's usual flags |
//! | `cluster` | three brokers: who leads what, how clients find it, and what a death or a stop changes |
//! | `compaction` | compacted topics shrink, and no deleted key comes back |
//! | `compatibility` | what the released commit wrote and offered still works |
//! | `config_sources` | configuration from properties files, TOML, the environment and flags |
//! | `damage` | a segment that lost its end takes only its partition offline |
//! | `declared` | `export` and `apply`: a round trip, an interruption, validation, pruning and permissions |
//! | `direct_writes` | large batches are written once, and only where a rollback is ruled out |
//! | `directory_health` | metrics and health checks with two data directories, and after one has failed |
//! | `directory_startup` | added, moved, missing, damaged and wrong data directories, and a lost metadata log |
//! | `directory_load` | several data directories under load: a failing device, and moves |
//! | `directory_tools` | `check`, `dump` and `doctor` with several data directories |
//! | `disk_commands` | `ringlog disk`, the log directory APIs, and balancing within a broker |
//! | `disk_full` | produce is refused, the rest goes on, room brings it back |
//! | `export` | the broker's side of a backup: stored batches, holds, and the report |
//! | `import` | the broker's side of an import: request order, huge offsets, and a failover |
//! | `fatal` | a disk that fails under load: exit 1, and nothing acknowledged is lost |
//! | `fetch` | waiting, limits, sessions, times, cold reads |
//! | `file_modes` | other users of the host cannot read a broker's directories |
//! | `floods` | idle, slow and unauthenticated connections do not keep a client out |
//! | `frames` | bad input: a clear answer, or one line and a closed connection |
//! | `frozen` | a disk that takes nothing for a while: timeouts, what `async` may answer |
//! | `fuzz` | the corpus of the fuzz targets |
//! | `groups` | consumer and share groups: commands, settings, metrics, limits and their metadata level |
//! | `half_sent` | clients that begin a request and do not go on: what it costs the others, and its end |
//! | `healing`, `last_copy` | records that a replica has lost, and copies from the others; with two replicas or min ISR 1, also elections |
//! | `health` | what the broker says of itself and of its disk |
//! | `hosts` | limits of the host: memory, locked memory, tasks, blocked system calls |
//! | `http_names` | with enforced ACLs, the HTTP port shows names to other hosts only with a token |
//! | `input_limits` | oversized files and lines are refused by name, and errors stay short |
//! | `kill` | kill -9 under load: what was acknowledged is there |
//! | `large_groups` | groups with large subscriptions, and their limits |
//! | `latency`, `latency_background` | where the time of requests goes: told, recorded and drawn |
//! | `limits` | connections, idle time, request size, memory budgets |
//! | `listeners` | named listeners, and the security settings that a broker refuses |
//! | `log` | a log that nobody takes |
//! | `lost_quorum` | `recover-quorum` after most voters are lost |
//! | `man` | the generated man pages |
//! | `members` | how brokers become members of a cluster, come back to it, and cease to be some |
//! | `metadata_dir` | the metadata's log in a folder of its own, and on a disk that others have filled |
//! | `metadata` | metadata that are damaged or gone are missed at the start; snapshots, and levels of older versions |
//! | `metrics` | metrics by topic, group and error code; the dashboard and the alert rules |
//! | `migrate` | mirroring another broker, stopped topics, the cutover and its permissions |
//! | `moving` | partitions that get other replicas, and logs whose start moves |
//! | `order` | one connection's order over shards and acks |
//! | `peer_port` | what a stranger may ask at the port for brokers |
//! | `peer_tls` | TLS between brokers, and the move to it |
//! | `paused_broker` | what clients and commands see of a paused broker |
//! | `producer_state` | many idempotent producers, and their memory budget |
//! | `protocol_edges` | addresses, strings and timeouts as Kafka treats them |
//! | `quorum` | how the quorum stands and changes, the command line of it, levels of the log |
//! | `quotas` | client quotas hold |
//! | `registry` | the schema registry: routes, security, its topic, and kills |
//! | `replication` | partitions of several replicas, and brokers that die |
//! | `restart` | leader epochs and producer ids do not come again; producers are forgotten by time |
//! | `retention` | what time and size delete, down to the files, and what they leave alone |
//! | `segment_reuse`, `trash` | expired segments are overwritten, or freed in steps |
//! | `runbooks` | the commands of the runbooks for backups and a lost password, as written |
//! | `sasl`, `sasl_plain`, `sasl_providers` | logins with each mechanism, and sessions that end |
//! | `security_commands` | `user`, `acl` and `quota`, and the TLS and SASL options of commands |
//! | `settings` | settings that change while the broker runs |
//! | `shard_keys` | partitions spread over shards, and brokers with unequal shard counts need few connections |
//! | `shares` | connections over the shards, what partitions cost, who counts as a replica, major faults |
//! | `small_volumes` | small and full volumes: the broker keeps running, and always starts |
//! | `startup` | what the broker refuses to start with, each in one line, and what it takes |
//! | `stuck_readers` | consumers that do not read, and files that cannot be read, delay no other client |
//! | `throttles` | replication throttles select replicas and apply on both sides |
//! | `tiered` | tiered storage |
//! | `tls` | TLS on the client and HTTP ports, and `tls init` |
//! | `certificates` | truststores, store formats, and certificates from OpenSSL and keytool |
//! | `topic_policy` | the topic policy binds commands, auto-creation, restores and migrations |
//! | `topic_settings` | Kafka's topic and broker settings are accepted |
//! | `transactions` | commits, aborts and `read_committed` through kills and a full disk; the `transaction` command |
//! | `tune` | `ringlog tune` against a fake `/sys` and `/proc` |
//! | `upgrade` | a cluster below metadata level 14: the refusal, and `--upgrade` |
//! | `users` | SCRAM credentials, quota entries and the first admin in the metadata |
//! | `wal_room` | files of the log that are not needed are given back |
//! | `wrong_directory` | a start on the wrong data directory does not lock out the right one |
#![allow(clippy::unwrap_used)] // a test that cannot go on fails

mod acls;
mod admin_commands;
mod arguments;
mod audit;
mod authorization;
mod backup;
mod balancing;
mod batches;
mod bench_sweep;
mod certificates;
mod cli;
mod cli_files;
mod cli_silence;
mod client_commands;
mod cluster;
mod compaction;
mod compatibility;
mod config_sources;
mod console;
mod damage;
mod debug_bundle;
mod declared;
mod direct_writes;
mod directory_health;
mod directory_load;
mod directory_startup;
mod directory_tools;
mod disk_commands;
mod disk_full;
mod export;
mod fatal;
mod fetch;
mod file_modes;
mod floods;
mod frames;
mod frozen;
mod fuzz;
mod groups;
mod half_sent;
mod healing;
mod health;
mod hosts;
mod http_names;
mod import;
mod input_limits;
mod kill;
mod large_groups;
mod last_copy;
mod latency;
mod latency_background;
mod limits;
mod listeners;
mod log;
mod lost_quorum;
mod man;
mod members;
mod metadata;
mod metadata_dir;
mod metrics;
mod migrate;
mod moving;
mod order;
mod paused_broker;
mod peer_port;
mod peer_tls;
mod producer_state;
mod protocol_edges;
mod quorum;
mod quotas;
mod registry;
mod replication;
mod restart;
mod retention;
mod runbooks;
mod sasl;
mod sasl_plain;
mod sasl_providers;
mod search;
mod security_commands;
mod segment_reuse;
mod settings;
mod shard_keys;
mod shares;
mod small_volumes;
mod startup;
mod stuck_readers;
mod throttles;
mod tiered;
mod tls;
mod topic_policy;
mod topic_settings;
mod transactions;
mod trash;
mod tune;
mod upgrade;
mod users;
mod wal_room;
mod wrong_directory;
