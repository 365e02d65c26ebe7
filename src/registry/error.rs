//! Refusals, with the error codes of Confluent's REST API.

pub type Result<T> = std::result::Result<T, Error>;

/// The first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BadRequest = 400,
    Unauthenticated = 401,
    NoRoute = 404,
    MethodNotAllowed = 405,
    Incompatible = 409,
    BodyTooLarge = 413,
    TooManyRequests = 429,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    IdMismatch = 42207,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    Store = 50001,
    Timeout = 50002,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub code: Code,
    pub message: String,
}

impl Code {
    pub fn error(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }

    pub fn status(self) -> u16 {
        let code = self as u16;
        if code < 1_000 { code } else { code / 100 }
    }
}

impl Error {
    /// The body of the response.
    pub fn to_json(&self) -> String {
        serde_json::json!({"error_code": self.code as u16, "message": self.message}).to_string()
    }
}
