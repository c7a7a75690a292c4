//! Adds fields to a released type without changing the bytes or digests of values that do not use them.

/// Declares a struct of added fields, each with a number that is never reused. Make it the last field of the
/// extended struct or variant, with `#[serde(default, skip_serializing_if = "is_default")]`.
///
/// It is encoded as a map from number to value that omits defaults. Postcard, and therefore every digest,
/// sees no bytes while all fields have their defaults. Version 14 cannot read any other value back.
macro_rules! extension {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident {
            $($(#[$field_meta:meta])* $number:literal => $field_vis:vis $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq)]
        $vis struct $name {
            $($(#[$field_meta])* $field_vis $field: $type,)*
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeMap;
                let len = 0 $(+ usize::from(!$crate::extension::is_default(&self.$field)))*;
                if len == 0 {
                    return serializer.serialize_unit();
                }
                let mut map = serializer.serialize_map(Some(len))?;
                $(if !$crate::extension::is_default(&self.$field) {
                    map.serialize_entry::<u32, _>(&$number, &self.$field)?;
                })*
                map.end()
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Fields;

                impl<'de> serde::de::Visitor<'de> for Fields {
                    type Value = $name;

                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str("a map of numbered fields")
                    }

                    fn visit_unit<E>(self) -> Result<$name, E> {
                        Ok($name::default())
                    }

                    #[deny(unreachable_patterns, reason = "field numbers must be unique")]
                    fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<$name, A::Error> {
                        let mut value = $name::default();
                        while let Some(number) = map.next_key::<u32>()? {
                            match number {
                                $($number => value.$field = map.next_value()?,)*
                                _ => return Err(serde::de::Error::unknown_field(&number.to_string(), &[])),
                            }
                        }
                        Ok(value)
                    }
                }

                // Postcard yields a unit without reading. MessagePack ignores the hint and yields the map.
                deserializer.deserialize_unit(Fields)
            }
        }
    };
}

pub(crate) use extension;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
