//! Kafka's env, file and directory config providers (KIP-421), which fill in `${PROVIDER:[PATH:]KEY}`.
//!
//! Only local configuration is expanded, never a value from the admin API: a client could read any file that way.

use crate::properties::{self, Invalid};
use crate::text;
use regex_lite::Regex;
use ringlog_machine::cluster::config::split_list;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// Whether a key declares or configures a provider.
pub fn is_declaration(name: &str) -> bool {
    name.strip_prefix(PROVIDERS).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The declared providers. One that no value refers to is not checked.
pub struct Providers {
    declarations: BTreeMap<String, String>,
    variables: BTreeMap<OsString, OsString>,
}

/// A value with its references filled in.
pub struct Expanded {
    pub value: String,
    /// Whether a `${...}` was kept because it names no declared provider.
    pub has_placeholder: bool,
}

impl Providers {
    /// Finds the declarations among all the properties.
    pub fn new<'a>(
        properties: impl Iterator<Item = (&'a str, &'a str)>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Providers {
        let declarations = properties.filter(|(name, _)| is_declaration(name));
        Providers {
            declarations: declarations.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            variables: variables.into_iter().collect(),
        }
    }

    /// Fills in the references. What a provider returns is not expanded again.
    ///
    /// # Errors
    /// A provider has no value. Kafka keeps the reference then, which could become a password that anyone can guess.
    pub fn expand(&self, mut text: &str) -> Result<Expanded, String> {
        let declared = self.declarations.get(PROVIDERS).map_or("", String::as_str);
        let (mut value, mut has_placeholder) = (String::new(), false);
        while let Some((before, rest)) = text.split_once("${")
            && let Some((reference, after)) = rest.split_once('}')
        {
            value += before;
            let written = format!("${{{reference}}}");
            match reference.split_once(':').filter(|(name, _)| split_list(declared).any(|it| it == *name)) {
                Some((name, place)) => {
                    value += &self.get(name, place).map_err(|why| format!("{written}: {why}"))?
                }
                None => {
                    value += &written;
                    has_placeholder = true;
                }
            }
            text = after;
        }
        Ok(Expanded { value: (value + text).trim().to_owned(), has_placeholder })
    }

    fn get(&self, provider: &str, place: &str) -> Result<String, String> {
        let option =
            |name| self.declarations.get(&format!("{PROVIDERS}.{provider}.{name}")).map(String::as_str);
        let (path, key) = place.split_once(':').unwrap_or(("", place));
        let allowed = option("param.allowed.paths").filter(|list| !list.is_empty());
        match (option("class").and_then(|class| class.strip_prefix(PACKAGE)), path) {
            (Some("EnvVarConfigProvider"), "") => self.variable(key, option("param.allowlist.pattern")),
            (Some("EnvVarConfigProvider"), _) => Err(format!("write ${{{provider}:VARIABLE}}")),
            (Some("FileConfigProvider" | "DirectoryConfigProvider"), "") => {
                Err(format!("write ${{{provider}:PATH:KEY}}"))
            }
            (Some("FileConfigProvider"), _) => {
                let text = read(Path::new(path), allowed, text::read_settings)?;
                property(path, &text, key)
            }
            (Some("DirectoryConfigProvider"), _) => {
                Ok(read(&Path::new(path).join(key), allowed, text::read)?.trim_end_matches('\n').to_owned())
            }
            _ => Err(format!(
                "Ringlog loads no Java classes: set {PROVIDERS}.{provider}.class to {PACKAGE}EnvVarConfigProvider, \
                 FileConfigProvider or DirectoryConfigProvider"
            )),
        }
    }

    fn variable(&self, name: &str, pattern: Option<&str>) -> Result<String, String> {
        let allowed = Regex::new(&format!("^(?:{})$", pattern.unwrap_or(".*")));
        if !allowed.map_err(|error| format!("allowlist.pattern is invalid: {error}"))?.is_match(name) {
            return Err(format!("{name} does not match the provider's allowlist.pattern"));
        }
        let value =
            self.variables.get(OsStr::new(name)).ok_or_else(|| format!("the variable {name} is not set"))?;
        value.to_str().map(str::to_owned).ok_or_else(|| format!("the variable {name} is not valid UTF-8"))
    }
}

fn read(
    path: &Path,
    allowed: Option<&str>,
    read_text: fn(&Path) -> Result<String, String>,
) -> Result<String, String> {
    let unreadable = |why: String| format!("cannot read {}: {why}", path.display());
    if let Some(allowed) = allowed {
        let real = path.canonicalize().map_err(|error| unreadable(error.to_string()))?;
        if !split_list(allowed).flat_map(std::fs::canonicalize).any(|root| real.starts_with(root)) {
            return Err(unreadable("it is outside the provider's allowed.paths".to_owned()));
        }
    }
    read_text(path).map_err(unreadable)
}

/// The last value of a key in a properties file.
fn property(path: &str, text: &str, key: &str) -> Result<String, String> {
    let mut last = None;
    for (number, pair) in properties::parse(text) {
        match pair {
            Ok((name, value)) if name == key => last = Some(value),
            Err(Invalid::Malformed) => return Err(format!("{path}:{number}: {}", text::MALFORMED)),
            Ok(_) | Err(Invalid::Escape) => {}
        }
    }
    last.ok_or_else(|| format!("{path} has no key {key}: add it"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use ringlog_tests::saved::{damaged, forms};

    /// `@` stands for a directory, of which only `in` may be read.
    fn expand(text: &str) -> Result<(String, bool), String> {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        std::fs::create_dir(format!("{root}/in")).unwrap();
        for (name, text) in
            [("in/p", "# C:\\users\r\nk=1\r\nk = \"a #b\"\r\n"), ("in/s", "x\ny\n"), ("out", "k=1")]
        {
            std::fs::write(format!("{root}/{name}"), text).unwrap();
        }
        let declarations = [
            ("", "e, f,d,vault".to_owned()),
            (".e.class", format!("{PACKAGE}EnvVarConfigProvider")),
            (".e.param.allowlist.pattern", "A|B".to_owned()),
            (".f.class", format!("{PACKAGE}FileConfigProvider")),
            (".f.param.allowed.paths", format!("{root}/in")),
            (".d.class", format!("{PACKAGE}DirectoryConfigProvider")),
            (".d.param.allowed.paths", format!("{root}/in")),
            (".vault.class", "com.example.Vault".to_owned()),
        ]
        .map(|(name, value)| (format!("{PROVIDERS}{name}"), value));
        let variables = [("A", "${e:B}"), ("AB", "1")].map(|(name, value)| (name.into(), value.into()));
        let providers =
            Providers::new(declarations.iter().map(|(name, value)| (&**name, &**value)), variables);
        providers.expand(&text.replace('@', root)).map(|it| (it.value, it.has_placeholder))
    }

    /// Expands a reference to the key `k` of a file with these bytes, or to the whole file.
    fn expand_file(class: &str, bytes: &[u8]) -> Result<String, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("k");
        std::fs::write(&path, bytes).unwrap();
        let place = if class == "File" { &path } else { directory.path() };
        let class = format!("{PACKAGE}{class}ConfigProvider");
        let providers =
            Providers::new([(PROVIDERS, "p"), ("config.providers.p.class", &class)].into_iter(), []);
        providers.expand(&format!("<${{p:{}:k}}>", place.display())).map(|it| it.value)
    }

    #[test]
    fn references_are_filled_in_once() {
        assert_eq!(
            expand("<${e:A}|${f:@/in/p:k}|${d:@/in:s}>${"),
            Ok(("<${e:B}|\"a #b\"|x\ny>${".into(), false))
        );
        assert_eq!(expand("${A} ${other:A}"), Ok(("${A} ${other:A}".into(), true)));
    }

    #[test]
    fn an_error_shows_only_the_reference() {
        for (reference, part) in [
            ("${e:B}", "B is not set"),
            ("${e:AB}", "allowlist.pattern"),
            ("${e:A:-1}", "write ${e:VARIABLE}"),
            ("${f:@/in/p}", "write ${f:PATH:KEY}"),
            ("${f:@/in/p:j}", "has no key j"),
            ("${f:@/in/../out:k}", "allowed.paths"),
            ("${d:@/in:../out}", "allowed.paths"),
            ("${d:@/in:none}", "No such file"),
            ("${vault:a:b}", "no Java classes"),
        ] {
            let error = expand(&format!("hunter2 {reference}")).unwrap_err();
            assert!(error.contains(part) && !error.contains("hunter2"), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_value_is_filled_in_unchanged(value in ".{0,8}(\\$\\{e:A\\})?", around in "[^$]{0,5}") {
            let class = format!("{PACKAGE}EnvVarConfigProvider");
            let declarations = [(PROVIDERS, "e"), ("config.providers.e.class", &class)];
            let providers = Providers::new(declarations.into_iter(), [("A".into(), value.clone().into())]);
            let expanded = providers.expand(&format!("<{around}${{e:A}}{around}${{e:A}}>")).unwrap();
            prop_assert_eq!(expanded.value, format!("<{around}{value}{around}{value}>"));
            prop_assert!(!expanded.has_placeholder);
        }

        #[test]
        fn every_form_of_a_file_gives_the_same_secret(secret in "[a-z][a-z#=:${} é🦀]{0,10}", form: prop::sample::Index) {
            let (text, expected) = (format!("# ¤\nk={secret}\n"), Ok(format!("<{secret}>")));
            prop_assert_eq!(&expand_file("File", &damaged(&text)), &expected);
            prop_assert_eq!(&expand_file("File", form.get::<Vec<u8>>(&forms(&text))), &expected);
            prop_assert_eq!(&expand_file("Directory", form.get::<Vec<u8>>(&forms(&format!("{secret}\n")))), &expected);
        }

        #[test]
        fn a_malformed_secret_names_its_line(before in 0..4usize, secret in "[a-z]{0,4}¤[a-z]{0,4}") {
            let file = damaged(&format!("{}k={secret}\n", "j=1\n".repeat(before)));
            for class in ["File", "Directory"] {
                let error = expand_file(class, &file).unwrap_err();
                prop_assert!(error.ends_with(&format!("{}: {}", before + 1, text::MALFORMED)), "{}", error);
            }
        }
    }
}
