//! The values of the fields of `INFO` and `CLIENT LIST`. Monitoring tools poll hundreds of them, so numbers and strings
//! bypass `std::fmt`.

use larder_base::number::Digits;
use std::fmt::{Arguments, Write};

pub trait FieldValue {
    fn append_to(&self, text: &mut String);
}

macro_rules! integers {
    ($wide:ty: $($integer:ty),*) => {$(
        impl FieldValue for $integer {
            fn append_to(&self, text: &mut String) {
                text.push_str(Digits::new().format(*self as $wide));
            }
        }
    )*};
}

integers!(u64: u8, u16, u32, u64, usize);
integers!(i64: i32, i64);

/// A number that is not negative, with two decimals and a unit.
pub struct TwoDecimals(pub f64, pub &'static str);

impl FieldValue for TwoDecimals {
    fn append_to(&self, text: &mut String) {
        let hundredths = (self.0 * 100.0).round_ties_even() as u64;
        (hundredths / 100).append_to(text);
        text.push_str(if hundredths % 100 < 10 { ".0" } else { "." });
        (hundredths % 100).append_to(text);
        text.push_str(self.1);
    }
}

impl FieldValue for str {
    fn append_to(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl FieldValue for String {
    fn append_to(&self, text: &mut String) {
        text.push_str(self);
    }
}

impl FieldValue for Arguments<'_> {
    fn append_to(&self, text: &mut String) {
        text.write_fmt(*self).expect("writing to a String cannot fail");
    }
}

impl<T: FieldValue + ?Sized> FieldValue for &T {
    fn append_to(&self, text: &mut String) {
        (**self).append_to(text);
    }
}
