//! A safe interface to MIT's GSSAPI library (RFC 2744), which is loaded when it is first used.
//!
//! Each handle has one owner. A call may read files and, for an initiator, wait for the KDC.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::null_mut;
use std::sync::LazyLock;

const LIBRARY: &str = "libgssapi_krb5.so.2";

/// The object identifiers of the mechanism, and of the name types `name/host@REALM` and `service@host`.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const SERVICE_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
const FAILURE: u32 = 13 << 16;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;
/// Mutual authentication, sequence numbers and integrity.
const INITIATOR_FLAGS: u32 = 2 | 8 | 32;

/// A length and a pointer: the layout of GSSAPI's buffers, object identifiers and sets.
#[repr(C)]
struct Slice<'a, Length, T>(Length, *const T, PhantomData<&'a T>);
type Input<'a> = Slice<'a, usize, u8>;
type Oid = Slice<'static, u32, u8>;
type Store<'a> = Slice<'a, u32, [*const c_char; 2]>;
type Handle = *mut c_void;
/// An optional argument that is always null.
type Unused = Option<&'static c_void>;

fn slice<Length: TryFrom<usize, Error: std::fmt::Debug>, T>(items: &[T]) -> Slice<'_, Length, T> {
    Slice(items.len().try_into().expect("only short lists have a 32-bit length"), items.as_ptr(), PhantomData)
}

/// Each function also takes the minor status as its first argument, and returns the major status.
macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        struct Library {
            // SAFETY: the pointers are valid while `_loaded` is, and that is never dropped.
            $($name: unsafe extern "C" fn(&mut u32, $($argument),*) -> u32,)*
            _loaded: libloading::Library,
        }

        fn open() -> std::result::Result<Library, libloading::Error> {
            // SAFETY: the library's initializers have no preconditions, and the types are those of its headers.
            unsafe {
                let loaded = libloading::Library::new(LIBRARY)?;
                Ok(Library { $($name: *loaded.get(stringify!($name).as_bytes())?,)* _loaded: loaded })
            }
        }
    };
}

functions! {
    gss_import_name(&Input<'_>, &Oid, &mut Handle);
    gss_canonicalize_name(Handle, &Oid, &mut Handle);
    gss_display_name(Handle, &mut Output, Unused);
    gss_acquire_cred_from(Handle, u32, &Slice<'_, usize, Oid>, Usage, Option<&Store<'_>>, &mut Handle, Unused, Unused);
    gss_init_sec_context(
        Handle, &mut Handle, Handle, &Oid, u32, u32, Unused, &Input<'_>, Unused, &mut Output, Unused, Unused
    );
    gss_accept_sec_context(
        &mut Handle, Handle, &Input<'_>, Unused, &mut Handle, Unused, &mut Output, Unused, Unused, Unused
    );
    gss_wrap(Handle, c_int, u32, &Input<'_>, Unused, &mut Output);
    gss_unwrap(Handle, &Input<'_>, &mut Output, Unused, Unused);
    gss_display_status(u32, c_int, Unused, &mut u32, &mut Output);
    gss_release_buffer(&mut Output);
    gss_release_name(&mut Handle);
    gss_release_cred(&mut Handle);
    gss_delete_sec_context(&mut Handle, Unused);
}

static LOADED: LazyLock<std::result::Result<Library, libloading::Error>> = LazyLock::new(open);

/// Loads the library. Everything else here panics unless this succeeds.
pub fn load() -> std::result::Result<(), String> {
    LOADED.as_ref().map(drop).map_err(|error| {
        format!(
            "cannot load the Kerberos library: {error}; install the package libgssapi-krb5-2 or krb5-libs"
        )
    })
}

fn library() -> &'static Library {
    LOADED.as_ref().expect("the caller has loaded the library")
}

/// A failed call.
#[derive(Debug)]
pub struct Error {
    /// The error code of the Kerberos library, or 0.
    pub code: i32,
    pub text: String,
}

pub type Result<T> = std::result::Result<T, Error>;

/// Calls a function, which must return the `expected` major status.
fn call(expected: u32, function: impl FnOnce(&Library, &mut u32) -> u32) -> Result<()> {
    let mut minor = 0;
    let major = function(library(), &mut minor);
    if major == expected {
        return Ok(());
    }
    // Kerberos's own error codes are negative. Their details are kept per thread, so they must be read now.
    let code = minor.cast_signed();
    let (status, kind) =
        if code < 0 || major == FAILURE { (minor, MINOR_STATUS) } else { (major, MAJOR_STATUS) };
    let mut text = Output::new();
    // SAFETY: any status is allowed, and the output is empty.
    unsafe { (library().gss_display_status)(&mut 0, status, kind, None, &mut 0, &mut text) };
    Err(Error { code, text: String::from_utf8_lossy(&text.to_vec()).into_owned() })
}

/// A buffer that the library allocates.
#[repr(C)]
struct Output(usize, *mut u8);

impl Output {
    fn new() -> Output {
        Output(0, null_mut())
    }

    fn to_vec(&self) -> Vec<u8> {
        if self.1.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has written this many bytes there, and they stay until the drop.
        unsafe { std::slice::from_raw_parts(self.1, self.0) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty, or the library has allocated it.
        unsafe { (library().gss_release_buffer)(&mut 0, self) };
    }
}

pub struct Name(Handle);

impl Name {
    /// A principal. Without a realm, it is in the default realm.
    pub fn principal(text: &str) -> Result<Name> {
        let (written, mut name) = (Name::import(text, PRINCIPAL_NAME)?, Name(null_mut()));
        // SAFETY: `written` is live, and `name` owns the new handle.
        call(COMPLETE, |gss, minor| unsafe {
            (gss.gss_canonicalize_name)(minor, written.0, &slice(KERBEROS), &mut name.0)
        })?;
        Ok(name)
    }

    /// A service on a host. The library finds its realm.
    pub fn service(service: &str, host: &str) -> Result<Name> {
        Name::import(&format!("{service}@{host}"), SERVICE_NAME)
    }

    fn import(text: &str, kind: &'static [u8]) -> Result<Name> {
        let mut name = Name(null_mut());
        // SAFETY: the library copies the inputs, and `name` owns the new handle.
        call(COMPLETE, |gss, minor| unsafe {
            (gss.gss_import_name)(minor, &slice(text.as_bytes()), &slice(kind), &mut name.0)
        })?;
        Ok(name)
    }

    pub fn text(&self) -> Result<String> {
        let mut text = Output::new();
        // SAFETY: the handle is live, and the output is empty.
        call(COMPLETE, |gss, minor| unsafe { (gss.gss_display_name)(minor, self.0, &mut text, None) })?;
        String::from_utf8(text.to_vec())
            .map_err(|_| Error { code: 0, text: "the principal is not UTF-8".to_owned() })
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the handle is null or live, and has no other owner.
        unsafe { (library().gss_release_name)(&mut 0, &mut self.0) };
    }
}

#[repr(C)]
pub enum Usage {
    Initiate = 1,
    Accept = 2,
}

/// Keys or tickets, for Kerberos and no other mechanism.
pub struct Credential(Handle);

impl Credential {
    /// `store` overrides the default `keytab`, `client_keytab` or `ccache`.
    pub fn acquire(usage: Usage, principal: Option<&str>, store: &[(&CStr, &str)]) -> Result<Credential> {
        let name = principal.map_or(Ok(Name(null_mut())), Name::principal)?;
        let values: std::result::Result<Vec<_>, _> =
            store.iter().map(|(_, value)| CString::new(*value)).collect();
        let values = values.map_err(|error| Error { code: 0, text: error.to_string() })?;
        let pairs: Vec<_> =
            store.iter().zip(&values).map(|((key, _), value)| [key.as_ptr(), value.as_ptr()]).collect();
        let store = (!pairs.is_empty()).then(|| slice(&pairs));
        let (mechanisms, mut credential) = ([slice(KERBEROS)], Credential(null_mut()));
        // SAFETY: the strings outlive the call, the name may be null, and `credential` owns the new handle.
        call(COMPLETE, |gss, minor| unsafe {
            let (mechanisms, handle) = (&slice(&mechanisms), &mut credential.0);
            (gss.gss_acquire_cred_from)(
                minor,
                name.0,
                0,
                mechanisms,
                usage,
                store.as_ref(),
                handle,
                None,
                None,
            )
        })?;
        Ok(credential)
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the handle is null or live, and has no other owner.
        unsafe { (library().gss_release_cred)(&mut 0, &mut self.0) };
    }
}

/// A security context.
pub struct Context(Handle);

// SAFETY: the library lets any thread use a context, if only one does so at a time.
unsafe impl Send for Context {}

impl Default for Context {
    fn default() -> Context {
        Context(null_mut())
    }
}

impl Context {
    /// Checks a client's first token. Returns the client's principal, and the reply, which may be empty.
    pub fn accept(&mut self, keys: &Credential, token: &[u8]) -> Result<(String, Vec<u8>)> {
        let (mut client, mut reply) = (Name(null_mut()), Output::new());
        // SAFETY: the credential is live, the token is only read, and each output has an owner.
        call(COMPLETE, |gss, minor| unsafe {
            let (accept, token) = (gss.gss_accept_sec_context, &slice(token));
            accept(minor, &mut self.0, keys.0, token, None, &mut client.0, None, &mut reply, None, None, None)
        })?;
        Ok((client.text()?, reply.to_vec()))
    }

    /// Returns the first token. A second call checks the server's reply, and completes the context.
    pub fn initiate(&mut self, own: &Credential, server: &Name, reply: Option<&[u8]>) -> Result<Vec<u8>> {
        let expected = if reply.is_some() { COMPLETE } else { CONTINUE_NEEDED };
        let (reply, mut token) = (&slice(reply.unwrap_or_default()), Output::new());
        // SAFETY: the handles are live, the reply is only read, and each output has an owner.
        call(expected, |gss, minor| unsafe {
            let (init, oid, flags) = (gss.gss_init_sec_context, &slice(KERBEROS), INITIATOR_FLAGS);
            init(
                minor,
                own.0,
                &mut self.0,
                server.0,
                oid,
                flags,
                0,
                None,
                reply,
                None,
                &mut token,
                None,
                None,
            )
        })?;
        Ok(token.to_vec())
    }

    /// Wraps a message without encrypting it.
    pub fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>> {
        let mut token = Output::new();
        // SAFETY: the library refuses a null or incomplete context, and only reads the message.
        call(COMPLETE, |gss, minor| unsafe {
            (gss.gss_wrap)(minor, self.0, 0, 0, &slice(message), None, &mut token)
        })?;
        Ok(token.to_vec())
    }

    /// Returns the message in the other side's token.
    pub fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>> {
        // The library rearranges the token in place.
        let (mut copy, mut message) = (token.to_vec(), Output::new());
        let token = Slice(copy.len(), copy.as_mut_ptr().cast_const(), PhantomData);
        // SAFETY: the library refuses a null or incomplete context, and the copy is writable.
        call(COMPLETE, |gss, minor| unsafe {
            (gss.gss_unwrap)(minor, self.0, &token, &mut message, None, None)
        })?;
        Ok(message.to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the handle is null or live, and has no other owner.
        unsafe { (library().gss_delete_sec_context)(&mut 0, &mut self.0, None) };
    }
}
