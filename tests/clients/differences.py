"""Where Ringlog and Apache Kafka are meant to answer differently.

A test named here runs only against the broker named; elsewhere it is counted as a difference, never as passed. Each entry
says why. Everything not named here must hold on both.
"""

# Test name: (broker, reason).
ONLY_ON = {
    "kerberos.sarama": ("ringlog", "since 4.0, Kafka refuses a Kerberos token without SaslHandshake"),
    "kerberos.start_errors": ("ringlog", "it checks Ringlog's messages"),
    "kerberos.console_and_registry": ("ringlog", "they are Ringlog's own servers"),
    "transactions.librdkafka_aborts_after_a_lost_response": ("ringlog", "it starts its own broker"),
    "streams_groups.backup_and_restore": ("ringlog", "a backup uses Ringlog's own APIs"),
}
