"""Where Ringlog and Apache Kafka are meant to answer differently.

A test named here runs only against the broker named; elsewhere it is counted as a difference, never as passed. Each entry
says why. Everything not named here must hold on both.
"""

# Test name: (broker, reason).
ONLY_ON = {"streams_groups.backup_and_restore": ("ringlog", "a backup uses Ringlog's own APIs")}
