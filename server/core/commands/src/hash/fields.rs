//! Arguments that the commands on field expiry share: `FIELDS` with its count, and times.

use super::*;
use crate::expiry::TimeUnit;
use larder_types::element::STAMP_MAX;

/// The latest expiry of a field, in milliseconds since 1970. Redis reserves the two top bits of this value.
pub(super) const EXPIRY_MAX: u64 = STAMP_MAX >> 2;

/// The arguments after the key and the options.
pub(super) const FIELDS: Arg = block("fields", &[int("numfields"), text("field").many()]).after("FIELDS");

/// Parses `FIELDS` and the number of fields for a command without options, and checks that this many arguments follow.
///
/// # Errors
///
/// The errors of Redis.
pub(super) fn parse_field_count(args: &mut Args<'_>) -> Result<(), ErrorReply> {
    if !args.take("FIELDS") {
        return Err(ErrorReply::text("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    match args.int() {
        Ok(number @ 1..) if number as usize == args.len() => Ok(()),
        Ok(1..) => Err(ErrorReply::text("ERR The `numfields` parameter must match the number of arguments")),
        _ => Err(ErrorReply::text("ERR Number of fields must be a positive integer")),
    }
}

pub(super) const FIELDS_MISSING: ErrorReply = ErrorReply::text("ERR missing FIELDS argument");
pub(super) const FIELDS_REPEATED: ErrorReply = ErrorReply::text("ERR FIELDS keyword specified multiple times");

/// The fields, or field-value pairs, of a command whose options may stand before and after them.
pub(super) struct FieldList<'a> {
    first: Args<'a>,
    len: usize,
}

impl<'a> FieldList<'a> {
    /// Parses the number of fields, and skips `width` arguments for each.
    ///
    /// # Errors
    ///
    /// `invalid` if the number is not a positive 32-bit integer. Redis's error if too few arguments follow.
    pub(super) fn parse(args: &mut Args<'a>, width: usize, invalid: &'static str) -> Result<FieldList<'a>, ErrorReply> {
        let number = args.int().ok().filter(|number| (1..=i64::from(i32::MAX)).contains(number));
        let len = width * number.ok_or(ErrorReply::text(invalid))? as usize;
        if len > args.len() {
            return Err(ErrorReply::text("ERR wrong number of arguments"));
        }
        let first = args.clone();
        args.skip(len);
        Ok(FieldList { first, len })
    }

    pub(super) fn words(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        self.first.clone().rest().take(self.len)
    }
}

/// The error for the next argument, which is no option.
pub(super) fn unknown_argument(args: &Args<'_>) -> ErrorReply {
    ErrorReply::Bytes([b"ERR unknown argument: ", args.peek().unwrap_or_default()].concat())
}

/// Parses a time. A relative time counts from `base_ms`. `None` means that the time is absolute.
///
/// Returns milliseconds since 1970. The time may have passed.
///
/// # Errors
///
/// If the time is not an integer, is negative, or is later than [`EXPIRY_MAX`].
pub(super) fn parse_expiry(
    cx: &Ctx<'_>,
    args: &mut Args<'_>,
    unit: TimeUnit,
    base_ms: Option<u64>,
) -> Result<u64, ErrorReply> {
    let value = args.int()?;
    let value = u64::try_from(value).map_err(|_| ErrorReply::text("ERR invalid expire time, must be >= 0"))?;
    let ms = match unit {
        TimeUnit::Seconds => value.checked_mul(1000),
        TimeUnit::Millis => Some(value),
    };
    ms.and_then(|ms| ms.checked_add(base_ms.unwrap_or(0)))
        .filter(|ms| *ms <= EXPIRY_MAX)
        .ok_or_else(|| ErrorReply::InvalidExpire(cx.name().into()))
}

/// Parses `EX`, `PX`, `EXAT` or `PXAT` if one of them is next. Returns its unit and, for a relative time, the time it
/// counts from.
pub(super) fn parse_expiry_unit(args: &mut Args<'_>, now: u64) -> Option<(TimeUnit, Option<u64>)> {
    const TOKENS: [(&str, TimeUnit, bool); 4] = [
        ("EX", TimeUnit::Seconds, true),
        ("PX", TimeUnit::Millis, true),
        ("EXAT", TimeUnit::Seconds, false),
        ("PXAT", TimeUnit::Millis, false),
    ];
    let (_, unit, is_relative) = TOKENS.into_iter().find(|(token, ..)| args.take(token))?;
    Some((unit, is_relative.then_some(now)))
}

/// Sets the expiry of an existing field, or deletes the field if that time has passed. Returns whether the field still
/// exists.
pub(super) fn set_field_expiry(hash: &mut Edit<'_, Hash>, field: &[u8], time: u64, now: u64) -> bool {
    if time <= now {
        hash.remove(field);
        return false;
    }
    hash.set_expiry(field, Some(time))
}
