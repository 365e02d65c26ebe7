//! SASL: the messages of PLAIN, OAUTHBEARER, GSSAPI and both sides of SCRAM. The parsers are private, so the invariants are
//! asserted beside them.

/// The input is one message, which every parser receives.
pub(super) use ringlog_machine::cluster::security::sasl::parse_messages as run;

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let messages = [
        "\0alice\0secret",
        "alice\0alice\0secret",
        "n,,\x01auth=Bearer e30.e30.c2ln\x01\x01",
        "n,a=a=2Cb,\x01host=example\x01auth=Bearer e30.e30.c2ln\x01trace=1\x01\x01",
        "n,,n=alice,r=nonce",
        "n,a=a=3Db,n=a=3Db,r=nonce,extension=1",
        "r=nonceserver,s=c2FsdA==,i=4096",
        "c=biws,r=nonceserver,p=cHJvb2Y=",
        "\x01\0\0\0",
        "\x01\x01\0\0alice@A.TEST",
        "v=c2lnbmF0dXJl",
    ];
    messages.map(Vec::from).into()
}
