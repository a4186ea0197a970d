//! The commands that a selector permits.

use super::foreign_names::{is_foreign, is_foreign_with_argument};
use super::{CommandCatalog, RuleError, has_spaces};
use crate::command_info::CommandInfo;
use crate::row::{CATEGORIES, Flags};
use larder_request::words::{RequestWords, lower};
use std::collections::{BTreeMap, BTreeSet};

/// Permitted commands, and the rules that led to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRules {
    /// One bit for each row, by [`CommandInfo::stats_index`].
    permitted: Box<[u64]>,
    /// Whether all bits are set.
    permits_all: bool,
    /// First arguments with which a command is permitted that is not permitted in general: `+select|0`.
    first_args: BTreeMap<usize, BTreeSet<Box<[u8]>>>,
    /// Whether the rules begin with all commands instead of none.
    begins_with_all: bool,
    /// The rules after that, without those that later ones have replaced.
    rules: Vec<CommandRule>,
}

/// A rule such as `+get`, `-@dangerous` or `+select|0`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CommandRule {
    is_permitted: bool,
    /// In lower case.
    name: String,
}

impl CommandRules {
    /// No command at all.
    pub fn none(commands: &CommandCatalog) -> CommandRules {
        CommandRules {
            permitted: vec![0; (commands.count)().div_ceil(64)].into(),
            permits_all: false,
            first_args: BTreeMap::new(),
            begins_with_all: false,
            rules: Vec::new(),
        }
    }

    /// Permits every command, or none.
    pub fn set_all(&mut self, is_permitted: bool) {
        self.permitted.fill(if is_permitted { u64::MAX } else { 0 });
        (self.permits_all, self.begins_with_all) = (is_permitted, is_permitted);
        self.first_args.clear();
        self.rules.clear();
    }

    /// Applies the rest of a rule after its `+` or `-`: a command, a subcommand, a command with its first argument, or a
    /// category with its `@`.
    ///
    /// # Errors
    ///
    /// If neither Larder nor the servers that it replaces have such a command or category. Nothing has changed then.
    pub fn apply(&mut self, is_permitted: bool, name: &[u8], commands: &CommandCatalog) -> Result<(), RuleError> {
        let name = std::str::from_utf8(name).map_err(|_| RuleError::UnknownCommand)?.to_ascii_lowercase();
        match name.strip_prefix('@') {
            Some("all") => {
                self.set_all(is_permitted);
                return Ok(());
            }
            Some(_) => self.apply_category(is_permitted, &name, commands)?,
            None => match commands.find_by_full_name(name.as_bytes()) {
                Some(info) => self.set_with_dependents(info, is_permitted, commands),
                None if is_foreign(&name) => {}
                None if is_permitted => self.add_first_arg(&name, commands)?,
                None => return Err(RuleError::UnknownCommand),
            },
        }
        self.permits_all = self.permitted.iter().all(|bits| *bits == u64::MAX);
        self.rules.push(CommandRule { is_permitted, name });
        Ok(())
    }

    /// Drops the rules that a later one replaces: those for the same command, its subcommands and its first arguments.
    pub fn drop_replaced_rules(&mut self) {
        let mut later: BTreeSet<String> = BTreeSet::new();
        self.rules.reverse();
        self.rules.retain(|rule| {
            let command = rule.name.split('|').next().unwrap_or_default();
            !later.contains(command) && later.insert(rule.name.clone())
        });
        self.rules.reverse();
    }

    fn apply_category(
        &mut self,
        is_permitted: bool,
        category: &str,
        commands: &CommandCatalog,
    ) -> Result<(), RuleError> {
        if !CATEGORIES.contains(&category) {
            return if is_foreign(category) { Ok(()) } else { Err(RuleError::UnknownCommand) };
        }
        // The links of features write any key without naming it. `-@write` denies that, but `+@write` does not permit it.
        let is_affected = |info: &CommandInfo| {
            let is_for_links = info.row.flags.contains(Flags::ADMIN | Flags::CHECKS_PERMISSIONS);
            info.row.is_in_category(category) && !(is_for_links && is_permitted && category == "@write")
        };
        for info in (commands.all)() {
            if is_affected(info) {
                self.set_with_dependents(info, is_permitted, commands);
            }
            for sub in info.subcommands.iter().filter(|sub| is_affected(sub)) {
                self.set(sub, is_permitted);
            }
        }
        Ok(())
    }

    fn add_first_arg(&mut self, name: &str, commands: &CommandCatalog) -> Result<(), RuleError> {
        let (command, first) = name.rsplit_once('|').ok_or(RuleError::UnknownCommand)?;
        let Some(info) = commands.find_by_full_name(command.as_bytes()) else {
            return if is_foreign_with_argument(name) { Ok(()) } else { Err(RuleError::UnknownCommand) };
        };
        match () {
            () if info.depth > 1 => return Err(RuleError::FirstArgOfSubcommand),
            () if first.is_empty() || has_spaces(first.as_bytes()) => return Err(RuleError::Syntax),
            () if !info.subcommands.is_empty() => return Err(RuleError::UnknownCommand),
            () => {}
        }
        self.first_args.entry(info.stats_index).or_default().insert(first.as_bytes().into());
        Ok(())
    }

    /// Sets a command, its subcommands, and the commands that are permitted with it.
    fn set_with_dependents(&mut self, info: &CommandInfo, is_permitted: bool, commands: &CommandCatalog) {
        let companions = (commands.all)().iter().filter(|other| other.row.permitted_with == Some(info.row.name));
        for each in std::iter::once(info).chain(&info.subcommands).chain(companions) {
            self.set(each, is_permitted);
        }
    }

    fn set(&mut self, info: &CommandInfo, is_permitted: bool) {
        let (word, bit) = (&mut self.permitted[info.stats_index / 64], 1 << (info.stats_index % 64));
        *word = if is_permitted { *word | bit } else { *word & !bit };
        self.first_args.remove(&info.stats_index);
    }

    /// Whether every command is permitted.
    pub fn permits_all(&self) -> bool {
        self.permits_all
    }

    /// Whether a call is permitted. Commands for logging in always are.
    #[inline]
    pub fn permits(&self, info: &CommandInfo, words: RequestWords<'_>) -> bool {
        self.permitted[info.stats_index / 64] >> (info.stats_index % 64) & 1 == 1
            || info.row.flags.contains(Flags::NO_AUTH)
            || !self.first_args.is_empty() && self.permits_first_arg(info, words)
    }

    #[cold]
    fn permits_first_arg(&self, info: &CommandInfo, words: RequestWords<'_>) -> bool {
        let permitted = self.first_args.get(&info.stats_index);
        words.len() > 1 && permitted.is_some_and(|all| all.contains(lower(words.get(1)).as_bytes()))
    }

    /// The rules, as in `ACL LIST`.
    pub fn text(&self) -> String {
        let mut text = if self.begins_with_all { "+@all" } else { "-@all" }.to_owned();
        for CommandRule { is_permitted, name } in &self.rules {
            text.push_str(if *is_permitted { " +" } else { " -" });
            text.push_str(name);
        }
        text
    }
}
