// Rewrites the advice in a message of a broker or a command, so that it names the console's controls. Brokers of every
// release word it for the command line. Advice that only a command can follow stays as it is.

/** @type {[RegExp, string][]} */
const REWRITES = [
  [/or use --force\b/, 'or check Force'],
  [/run `ringlog topic alter TOPIC --replication-factor (\d+)`/, 'use Resize on the topic’s page for a replication factor of $1'],
  [/run `ringlog topic alter (\S+) --replication-factor (\d+)`/, 'resize the topic $1 to a replication factor of $2'],
  [/Run `ringlog cluster recommission \d+` first/, 'Return it to service first'],
  [/Create it with `ringlog role create [^`]*`/, 'Create it on the Roles tab'],
  [/Remove them first: `ringlog acl remove [^`]*`/, 'Remove them first on the ACLs tab'],
  [/; see `ringlog (user|role|topic|group) list`/, ''],
  [/see `ringlog cluster status`/, 'see the Cluster page'],
  [/select topics with --topic\b/, 'select a topic'],
  [/search with --remote\b/, 'check “Search tiered storage” under Filters'],
  [/use --schema-registry, without --raw\b/, 'this needs a console with a schema registry, and “Match stored bytes” unchecked'],
  [/; use --schema-registry\b/, '; start the console with --schema-registry'],
];

/** @param {string} message */
export const forConsole = (message) => REWRITES.reduce((text, [pattern, words]) => text.replace(pattern, words), message);
