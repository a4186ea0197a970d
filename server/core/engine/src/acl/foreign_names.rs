//! Commands and ACL categories of Redis, Valkey and their bundled modules that Larder may lack.
//!
//! Rules may name them, so that the users of those servers load unchanged. Such a rule is kept, and permits nothing. The
//! node's own commands and categories are looked up first, so a name may be both here and there.

const CATEGORIES: &str = "@array @bloom @cms @cuckoo @json @search @tdigest @timeseries @topk";

/// The common start of some commands, and the rest of their names.
const COMMANDS: &[(&str, &str)] = &[
    ("", "clusterscan commandlog trimslots xcfgset xidmprecord xnack"),
    ("client|", "capa import-source"),
    ("cluster|", "cancelslotmigrations flushslot getslotmigrations migrateslots migration syncslots"),
    ("commandlog|", "get help len reset"),
    ("script|", "show"),
    ("ar", "count del delrange get getrange grep info insert lastitems len mget mset next op ring scan seek set"),
    ("v", "add card dim emb getattr info ismember links randmember range rem setattr sim"),
    ("bf.", "add card debug exists info insert load loadchunk madd mexists reserve scandump"),
    ("cf.", "add addnx compact count debug del exists info insert insertnx loadchunk mexists reserve scandump"),
    ("cms.", "incrby info initbydim initbyprob merge query"),
    ("topk.", "add count incrby info list query reserve"),
    ("tdigest.", "add byrank byrevrank cdf create info max merge min quantile rank reset revrank trimmed_mean"),
    (
        "ts.",
        "add alter create createrule decrby del deleterule get incrby info madd mget mrange mrevrange queryindex range \
         revrange",
    ),
    (
        "timeseries.",
        "clusterset clustersetfromshard forceshardsconnection hello infocluster innercommunication networktest \
         refreshcluster",
    ),
    (
        "json.",
        "arrappend arrindex arrinsert arrlen arrpop arrtrim clear debug del forget get merge mget mset numincrby \
         nummultby numpowby objkeys objlen resp set strappend strlen toggle type",
    ),
    ("ft.", SEARCH),
    ("_ft.", SEARCH),
    ("ft.config|", "get help set"),
    ("_ft.config|", "get help set"),
    ("ft.cursor|", "del gc profile read"),
    ("_ft.cursor|", "del gc profile read"),
    ("search.", "clusterinfo clusterrefresh clusterset"),
];

const SEARCH: &str = "add aggregate aliasadd aliasdel aliaslist aliasupdate alter config create cursor debug del dictadd \
    dictdel dictdump drop dropindex explain explaincli get hybrid info internal_update mget profile safeadd search \
    spellcheck sugadd sugdel sugget suglen synadd syndump synupdate tagvals _aliasaddifnx _aliasdelifx _alterifnx \
    _createifnx _debug _dropifx _dropindexifx _list _restoreifnx";

/// The subcommands of this one change with every release.
const SEARCH_DEBUG: &str = "_ft.debug|";

/// Whether another server has this command, subcommand (`cluster|migration`) or category (`@array`), in any case.
pub fn is_foreign(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let has = |names: &str, name: &str| names.split(' ').any(|known| known == name);
    has(CATEGORIES, &name)
        || COMMANDS.iter().any(|(start, names)| name.strip_prefix(start).is_some_and(|rest| has(names, rest)))
        || name.strip_prefix(SEARCH_DEBUG).is_some_and(is_argument)
}

/// Whether a name in lower case is such a command with a first argument, such as `vsim|movies`.
pub(super) fn is_foreign_with_argument(name: &str) -> bool {
    let has_subcommands = |command: &str| COMMANDS.iter().any(|(start, _)| start.strip_suffix('|') == Some(command));
    name.split_once('|').is_some_and(|(command, first)| {
        !command.starts_with('@') && is_foreign(command) && !has_subcommands(command) && is_argument(first)
    })
}

fn is_argument(word: &str) -> bool {
    !word.is_empty() && !word.contains('|') && !super::has_spaces(word.as_bytes())
}
