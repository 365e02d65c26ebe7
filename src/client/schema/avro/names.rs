//! Makes `apache-avro` accept any name. Registries hold schemas with hyphens and non-ASCII letters in their names,
//! and names do not affect the binary encoding.

use apache_avro::AvroResult;
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator, SchemaNamespaceValidator,
};

/// Must precede the process's first use of the parser. Later calls have no effect.
pub(super) fn accept_all() {
    _ = validator::set_schema_name_validator(Box::new(AnyName));
    _ = validator::set_schema_namespace_validator(Box::new(AnyName));
    _ = validator::set_enum_symbol_name_validator(Box::new(AnyName));
    _ = validator::set_record_field_name_validator(Box::new(AnyName));
}

struct AnyName;

impl SchemaNameValidator for AnyName {
    /// Returns where the namespace ends.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}
