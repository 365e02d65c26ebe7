//! Rewrites the descriptor of an edition as proto3 or proto2 with the same encoding. Registries store source, and
//! their clients cannot parse that of an edition.

use prost_reflect::MessageDescriptor;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::is_map_entry;
use super::tokens::Tokens;

const FEATURES: &str = "features";

/// The features that affect the encoding. The default is that of editions 2023 and 2024.
#[derive(Clone, Copy, Default)]
struct Features {
    is_implicit: bool,
    is_expanded: bool,
    is_delimited: bool,
    is_required: bool,
}

/// Whether this option is a set of features that [`lower`] does not read. Only editions may have one.
pub(super) fn is_ignored(options: &MessageDescriptor, name: &str) -> bool {
    name == FEATURES && !matches!(options.name(), "FileOptions" | "FieldOptions")
}

/// Prefers proto3, which has fields without presence.
pub(super) fn lower(file: &mut FileDescriptorProto) -> Result<(), String> {
    let features = take(file.options.as_mut().map(|it| &mut it.uninterpreted_option), Features::default());
    let mut proto3 = file.clone();
    let mut lowering = Lowering { features, is_proto3: true, needs_proto2: false };
    lowering.scope(proto3.extension.iter_mut(), &mut proto3.message_type, &proto3.enum_type)?;
    if lowering.needs_proto2 {
        lowering.is_proto3 = false;
        file.syntax = None;
        return lowering.scope(file.extension.iter_mut(), &mut file.message_type, &file.enum_type);
    }
    *file = FileDescriptorProto { syntax: Some("proto3".to_owned()), ..proto3 };
    Ok(())
}

struct Lowering {
    /// Those of the file.
    features: Features,
    is_proto3: bool,
    needs_proto2: bool,
}

impl Lowering {
    fn scope<'a>(
        &mut self,
        mut fields: impl Iterator<Item = &'a mut FieldDescriptorProto>,
        messages: &mut [DescriptorProto],
        enums: &[EnumDescriptorProto],
    ) -> Result<(), String> {
        self.needs_proto2 |= enums.iter().any(|it| it.value.first().is_some_and(|it| it.number() != 0));
        fields.try_for_each(|field| self.field(field, messages))?;
        for message in messages {
            self.needs_proto2 |= !message.extension_range.is_empty();
            if is_map_entry(message) {
                // Its fields have copies of the map's features.
                message.field.iter_mut().for_each(|field| field.options = None);
                continue;
            }
            let fields = message.field.iter_mut().chain(&mut message.extension);
            self.scope(fields, &mut message.nested_type, &message.enum_type)?;
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &mut FieldDescriptorProto,
        siblings: &[DescriptorProto],
    ) -> Result<(), String> {
        let features = take(field.options.as_mut().map(|it| &mut it.uninterpreted_option), self.features);
        let (kind, is_repeated) = (field.r#type(), field.label() == Label::Repeated);
        if kind == Type::Group || (kind == Type::Message && features.is_delimited) {
            let simple = field.type_name().rsplit('.').next().unwrap_or_default();
            match siblings.iter().find(|it| it.name() == simple) {
                Some(entry) if is_map_entry(entry) => {}
                Some(_) if simple.to_lowercase() == field.name() => field.set_type(Type::Group),
                _ => {
                    let name = field.name();
                    return Err(format!(
                        "the DELIMITED field {name} has no form in proto2; use LENGTH_PREFIXED"
                    ));
                }
            }
        }
        if features.is_required {
            field.set_label(Label::Required);
        }
        let is_singular = !is_repeated && field.oneof_index.is_none() && field.extendee.is_none();
        let has_presence = is_singular && kind != Type::Message && !features.is_implicit;
        field.proto3_optional = (self.is_proto3 && has_presence).then_some(true);
        let is_packed = !features.is_expanded;
        let is_packable =
            is_repeated && !matches!(kind, Type::String | Type::Bytes | Type::Message | Type::Group);
        if is_packable && is_packed != self.is_proto3 {
            let packed = option("packed", Some(is_packed.to_string()));
            field.options.get_or_insert_default().uninterpreted_option.push(packed);
        }
        self.needs_proto2 |= field.label() == Label::Required
            || field.r#type() == Type::Group
            || field.default_value.is_some();
        Ok(())
    }
}

/// Removes the features from `options`, and applies them to `inherited`.
fn take(options: Option<&mut Vec<UninterpretedOption>>, mut inherited: Features) -> Features {
    let is_features = |it: &mut UninterpretedOption| it.name == option(FEATURES, None).name;
    for features in options.into_iter().flat_map(|options| options.extract_if(.., is_features)) {
        for word in Tokens(features.identifier_value()) {
            match word {
                "IMPLICIT" | "EXPLICIT" => inherited.is_implicit = word == "IMPLICIT",
                "EXPANDED" | "PACKED" => inherited.is_expanded = word == "EXPANDED",
                "DELIMITED" | "LENGTH_PREFIXED" => inherited.is_delimited = word == "DELIMITED",
                "LEGACY_REQUIRED" => inherited.is_required = true,
                _ => {}
            }
        }
    }
    inherited
}

fn option(name: &str, identifier_value: Option<String>) -> UninterpretedOption {
    let name = vec![NamePart { name_part: name.to_owned(), is_extension: false }];
    UninterpretedOption { name, identifier_value, ..Default::default() }
}
