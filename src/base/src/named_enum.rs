//! Closed sets whose members have names in text: commands, roles, states.
//!
//! One small macro replaces `strum`: it gives each variant one name, for serde too, and needs no
//! further procedural macro.

/// Defines an enum whose variants are displayed, parsed and serialised by their names, and ordered
/// as declared.
#[macro_export]
macro_rules! named_enum {
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $type:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }
    ) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
        $(#[$attribute])*
        $visibility enum $type {
            $($(#[$doc])* #[serde(rename = $name)] $variant,)*
        }

        impl $type {
            $visibility const ALL: &[$type] = &[$($type::$variant,)*];

            $visibility fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)*
                }
            }

            $visibility fn parse(name: &str) -> Option<$type> {
                Self::ALL.iter().copied().find(|one| one.name() == name)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}
