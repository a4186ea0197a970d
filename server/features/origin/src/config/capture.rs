//! The fields for `capture` in origins and rules, and the mappings `[[invalidate]]`.

#[cfg(test)]
mod tests;

use super::fields::{Fields, Parsed};
use super::{MappingEntry, OriginFile, OriginFileProblem, password_in, url_in};
use crate::capture::{Capture, Target, TargetKeys};
use crate::origin::Origin;
use crate::pattern::{PartType, PatternError, Template, split_type};
use crate::source::{Shape, Source, TAGS_MAX};
use crate::sql::{DatabaseLogin, LogSettings, SqlOrigin};
use crate::url::dialect_of;
use larder_capture::{Dependent, Dialect, Mapping, Query, TAGS_PER_PART_MAX, check_query};
use std::sync::Arc;
use std::time::Duration;

const URL: &str = "capture-url";
const LOGIN_FIELDS: [&str; 5] =
    [URL, "capture-url-env", "capture-url-file", "capture-password-env", "capture-password-file"];
const POSTGRES_FIELDS: [&str; 3] = ["publication", "create-publication", "capture-slot"];
const TUNING_FIELDS: [&str; 3] = ["capture-lag-max", "capture-outage-max", "audit-rate"];
const NEEDS_CAPTURE: &str = "this field has no effect without capture; give the origin capture = true, or remove it";
const ONE_SERVER: &str = "with capture, a URL must lead to one server, since another one may lag behind the log; name one \
    host, or in PostgreSQL add target_session_attrs=primary";
/// The tags `origin:NAME` and `capture:ID`.
const COMMON_TAGS: usize = 2;

/// Refuses the first of some fields that the table has.
fn refuse(fields: &Fields<'_>, names: &[&str], advice: &'static str) -> Parsed<()> {
    names.iter().find(|name| fields.has(name)).map_or(Ok(()), |name| Err(fields.invalid(name, advice)))
}

/// Reads the fields for `capture` of an origin. `login` is that of its loads.
pub(super) fn with_capture(mut origin: Origin, fields: &mut Fields<'_>, login: DatabaseLogin) -> Parsed<Origin> {
    if origin.is_http() {
        let advice = "an HTTP server has no log; give capture to an origin for its database, and name these keys in an \
            [[invalidate]] table";
        return refuse(fields, &["capture"], advice).map(|()| origin);
    }
    if !fields.flag("capture")? {
        let names = [&LOGIN_FIELDS[..], &POSTGRES_FIELDS[..], &TUNING_FIELDS[..]].concat();
        return refuse(fields, &names, NEEDS_CAPTURE).map(|()| origin);
    }
    if origin.channel.is_some() {
        let advice = "capture finds all changes in the log, and a node keeps one account of changes for an origin; remove \
            listen, and drop its triggers";
        return Err(fields.invalid("listen", advice));
    }
    if origin.sql().may_reach_several_servers() {
        return Err(fields.invalid("capture", ONE_SERVER));
    }
    let mut settings = LogSettings {
        origin: origin.name.clone(),
        login,
        is_separate: false,
        publication: "larder".to_owned(),
        may_publish: false,
        slot: None,
        timeout: origin.timeout(),
        retained_bytes: Arc::default(),
    };
    if origin.dialect() == Dialect::Sqlite {
        refuse(fields, &LOGIN_FIELDS, "the changes of SQLite are found through its file; remove this field")?;
    } else {
        read_login(&mut origin, fields, &mut settings)?;
    }
    if origin.dialect() == Dialect::Postgres {
        read_publication(fields, &mut settings)?;
    } else {
        refuse(fields, &POSTGRES_FIELDS, "only PostgreSQL has publications and slots; remove this field")?;
    }
    let lag_max = fields.duration("capture-lag-max", Duration::from_secs(5))?;
    if !(Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&lag_max) {
        return Err(fields.invalid("capture-lag-max", "use a time from 100ms to 1h"));
    }
    let outage_max = fields.duration("capture-outage-max", Duration::from_secs(300))?;
    if outage_max > Duration::from_secs(86_400) {
        return Err(fields.invalid("capture-outage-max", "use a time from 0 to 24h"));
    }
    let audit_rate = fields.number("audit-rate", 0..=10_000)?.unwrap_or(1);
    origin.capture = Some(Capture::new(lag_max, outage_max, audit_rate, settings));
    Ok(origin)
}

/// Reads `capture-url` and its password. Without one of its own, it takes that of the loads.
fn read_login(origin: &mut Origin, fields: &mut Fields<'_>, settings: &mut LogSettings) -> Parsed<()> {
    let password = fields.secret("capture-password")?;
    let Some(url) = url_in(fields, URL, "use only one of capture-url, capture-url-env and capture-url-file")? else {
        return refuse(fields, &LOGIN_FIELDS, "this is the password for capture-url; add that, or remove this field");
    };
    let field = fields.place().first_of(&LOGIN_FIELDS);
    if dialect_of(&url) != Some(origin.dialect()) {
        return Err(fields.invalid(field, "capture-url must lead to the same kind of database as url"));
    }
    let in_url = password_in(&url).filter(|text| !text.is_empty());
    origin.secrets.extend(password.as_deref().into_iter().chain(in_url).map(str::to_owned));
    if password.is_some() || in_url.is_some() {
        settings.login.password = password;
    }
    settings.login.url = url;
    let log = SqlOrigin::new(&origin.name, &settings.login, &origin.limits);
    if log.map_err(|problem| fields.error(field, problem))?.may_reach_several_servers() {
        return Err(fields.invalid(field, ONE_SERVER));
    }
    settings.is_separate = true;
    Ok(())
}

fn read_publication(fields: &mut Fields<'_>, settings: &mut LogSettings) -> Parsed<()> {
    if let Some(name) = fields.text("publication")? {
        if !(1..=63).contains(&name.len()) || !name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
        {
            return Err(fields.invalid("publication", "a name may contain up to 63 letters, digits, - and _"));
        }
        settings.publication = name;
    }
    settings.may_publish = fields.flag("create-publication")?;
    settings.slot = fields.text("capture-slot")?;
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if settings.slot.as_ref().is_some_and(|name| !(1..=63).contains(&name.len()) || !name.bytes().all(is_allowed)) {
        return Err(fields.invalid("capture-slot", "a name may contain up to 63 lower-case letters, digits and _"));
    }
    Ok(())
}

/// Reads `tables` and `on-change` of a rule or named query, and analyses its query. `None` if its origin does not capture.
pub(super) fn target_of(source: &Source, fields: &mut Fields<'_>) -> Parsed<Option<Arc<Target>>> {
    let Source { origin, pattern, .. } = source;
    if origin.capture().is_none() {
        let of_http = "only the queries of an origin with capture have this field; to remove these keys when a table \
            changes, name them in an [[invalidate]] table";
        let advice = if origin.is_http() { of_http } else { NEEDS_CAPTURE };
        return refuse(fields, &["tables", "on-change"], advice).map(|()| None);
    }
    let refreshes = match fields.text("on-change")?.as_deref() {
        None | Some("invalidate") => false,
        Some("refresh") => true,
        Some(_) => return Err(fields.invalid("on-change", "use invalidate or refresh")),
    };
    if source.tags.len() + COMMON_TAGS + TAGS_PER_PART_MAX * pattern.part_count() > TAGS_MAX {
        let advice =
            "a key has at most 64 tags, of which capture takes two, and three for each part; use fewer tags or parts";
        return Err(fields.invalid("tags", advice));
    }
    let sql = |template: &Template| template.render(|text, part| text.push_str(&format!(" ${part} ")));
    let part = |part| (pattern.name_of(part).to_owned(), pattern.type_of(part).kind());
    let tables = names(fields, "tables")?;
    let query = Query {
        sql: sql(&source.request),
        bulk: source.bulk.as_ref().map(sql),
        parts: (1..=pattern.part_count()).map(part).collect(),
        has_pure_calls: tables.is_empty() && fields.has("tables"),
        tables,
        is_list: source.shape == Shape::Rows,
    };
    check_query(origin.dialect(), &query)
        .map_err(|problem| fields.error("query", OriginFileProblem::Capture(problem)))?;
    let keys = TargetKeys::Loaded { pattern: pattern.clone(), is_named_query: source.query_name.is_some(), refreshes };
    Ok(Some(Arc::new(Target::new(&origin.name, source.db, Dependent::Query(query), keys))))
}

/// The names of tables or columns in a field.
fn names(fields: &mut Fields<'_>, field: &str) -> Parsed<Vec<String>> {
    let names = fields.texts(field)?;
    if names.iter().any(|name| name.trim().is_empty()) {
        return Err(fields.invalid(field, "one of the names is empty; fill it in, or remove it"));
    }
    Ok(names)
}

impl OriginFile {
    /// Adds a target for each key pattern and tag of an `[[invalidate]]` table.
    pub(super) fn add_mapping(&mut self, fields: &mut Fields<'_>) -> Parsed<()> {
        let origin = fields.required("origin")?;
        if self.origins_by_name.get(&origin).is_none_or(|entry| entry.origin.capture().is_none()) {
            return Err(fields.invalid("origin", "name an [origin.NAME] table that has capture = true"));
        }
        let table = fields.required("table")?;
        if table.trim().is_empty() {
            return Err(fields.invalid("table", "name a table, such as users or shop.users"));
        }
        if self.origins_by_name[&origin].origin.dialect() == Dialect::Sqlite {
            let advice = "SQLite does not tell what has changed, so every commit counts; remove this field";
            refuse(fields, &["columns"], advice)?;
        }
        let columns = names(fields, "columns")?;
        if columns.is_empty() {
            refuse(fields, &["columns"], "the list is empty; fill it in, or remove this field")?;
        }
        let db = fields.number("database", 0..=1023)?.unwrap_or(0) as usize;
        let lists = [("keys", fields.texts("keys")?), ("tags", fields.texts("tags")?)];
        fields.finish()?;
        if lists.iter().all(|(_, texts)| texts.is_empty()) {
            let advice =
                "a mapping needs keys or tags, such as keys = [\"user:{id}\"], where id is a column of the table";
            return Err(fields.invalid("keys", advice));
        }
        for (field, texts) in lists {
            for text in texts {
                let (template, typed) = column_template(&text, fields, field)?;
                let (placeholders, declared): (Vec<_>, Vec<_>) = typed.into_iter().unzip();
                let mapping = Mapping { table: table.clone(), columns: columns.clone(), placeholders };
                let keys = if field == "keys" { TargetKeys::Mapped(template) } else { TargetKeys::Tagged(template) };
                let mut target = Target::new(&origin, db, Dependent::Mapping(mapping), keys);
                target.declared = declared;
                let target = Arc::new(target);
                self.mappings.push(MappingEntry { origin: origin.clone(), target, text, field, place: fields.place() });
            }
        }
        Ok(())
    }
}

/// The name of a column, and the type behind it.
type Placeholder = (String, Option<PartType>);

/// Parses a key pattern or tag whose placeholders are columns.
fn column_template(text: &str, fields: &Fields<'_>, field: &str) -> Parsed<(Template, Vec<Placeholder>)> {
    let mut columns: Vec<Placeholder> = Vec::new();
    let template = Template::parse(text, &mut |hole| {
        let (name, kind) = split_type(hole)?;
        columns.push((name.to_owned(), kind));
        Ok(columns.len() - 1)
    });
    let template = template.and_then(|it| if text.contains('*') { Err(PatternError::Glob) } else { Ok(it) });
    let template = template.map_err(|error| fields.error(field, OriginFileProblem::Pattern(error)))?;
    if columns.iter().any(|(name, _)| name.trim().is_empty() || name.contains('{')) {
        return Err(fields.invalid(field, "a placeholder is the name of a column, as in user:{id}"));
    }
    if template.holes.first().map_or(&template.end, |(before, _)| before).is_empty() {
        let advice = "begin with fixed text, as in user:{id}; after a TRUNCATE or a gap, all keys that fit the pattern are removed";
        return Err(fields.invalid(field, advice));
    }
    Ok((template, columns))
}
