//! The macro behind the rows in [`table`](super::table).

/// Declares the settings that have an effect. A row has the documentation as a comment, the field and its type, and a
/// [`Setting`](super::row::Setting). The fields of `Config` and the methods of `LiveSettings` follow from that.
macro_rules! settings {
    ($($(#[doc = $doc:literal])+ $field:ident: $type:ty = $row:expr,)*) => {
        /// The settings that have an effect, in the order of the fields of [`Config`].
        const EFFECTIVE: &[Setting] = &[$(Setting { doc: concat!($($doc),+).trim_ascii_start(), ..$row }),*];

        /// A validated configuration: everything that a node must know before it starts.
        ///
        /// [`Config::default`] is the configuration without any settings on this machine. Programs that embed a node
        /// change its fields. Where a setting has a number that means "never" or "forever", the field is `None`.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(rustdoc::broken_intra_doc_links, reason = "the text is also printed by --help, which has no links")]
        pub struct Config {
            $($(#[doc = $doc])+ pub $field: $type,)*
            /// The values of settings without a field. For the other settings, the values at the start.
            pub rest: SettingValues,
        }

        impl Config {
            /// Converts validated values to typed fields.
            pub fn new(values: SettingValues) -> Config {
                Config { $($field: values.typed(const { &$row }),)* rest: values }
            }

            /// The values of all settings.
            pub fn values(&self) -> SettingValues {
                let mut values = self.rest.clone();
                $(values.set_typed(const { &$row }, &self.$field);)*
                values
            }
        }

        /// The settings of a running node that have an effect.
        #[derive(Debug, Default)]
        pub(super) struct LiveConfig {
            $($field: <$type as Typed>::Cell,)*
        }

        impl LiveConfig {
            pub(super) fn update(&self, config: &Config) {
                $(self.$field.set_value(&config.$field);)*
            }
        }

        #[allow(rustdoc::broken_intra_doc_links, reason = "the text is also printed by --help, which has no links")]
        impl LiveSettings {
            $(
                $(#[doc = $doc])+
                #[inline]
                pub fn $field(&self) -> $type {
                    self.current.$field.value()
                }
            )*
        }
    };
}

pub(super) use settings;
