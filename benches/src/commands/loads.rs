//! Reads `loads.txt`, which explains its own format, and turns its templates into requests.

use larder_base::quote::SplitArgs;

const TEXT: &str = include_str!("loads.txt");

/// The size of the data that a load works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataSize {
    Small,
    Large,
}

impl DataSize {
    pub fn name(self) -> &'static str {
        match self {
            DataSize::Small => "small",
            DataSize::Large => "large",
        }
    }

    fn elements(self) -> usize {
        match self {
            DataSize::Small => 10,
            DataSize::Large => 10_000,
        }
    }

    /// Letters that repeat in no simple pattern.
    fn value(self) -> String {
        let length = match self {
            DataSize::Small => 32,
            DataSize::Large => 120_000,
        };
        let mut random = larder_testing::Random::new(0);
        (0..length).map(|_| char::from(b'a' + random.below_u64(26) as u8)).collect()
    }
}

/// One line of the file, with one size. The fields are templates.
#[derive(Clone, Copy, Debug)]
pub struct CommandLoad {
    pub data: &'static str,
    pub request: &'static str,
    pub preparation: &'static str,
    pub size: DataSize,
}

/// All loads. One whose templates do not depend on the size is only small.
pub fn all() -> Vec<CommandLoad> {
    let mut data = "";
    let mut loads = Vec::new();
    for line in TEXT.lines().filter(|line| !line.is_empty() && !line.starts_with(['#', '-'])) {
        if let Some(commands) = line.strip_prefix("= ") {
            data = commands;
            continue;
        }
        let (request, preparation) = line.split_once(" <- ").unwrap_or((line, ""));
        let small = CommandLoad { data, request, preparation, size: DataSize::Small };
        loads.push(small);
        if ["{size}", "{value}", "<<"].iter().any(|placeholder| data.contains(placeholder)) {
            loads.push(CommandLoad { size: DataSize::Large, ..small });
        }
    }
    loads
}

/// The patterns of the commands that have a reason instead of a load.
#[cfg(test)]
pub fn exempt() -> impl Iterator<Item = &'static str> {
    let reasons = TEXT.lines().filter_map(|line| line.strip_prefix("- ")?.split_once(": "));
    reasons.flat_map(|(patterns, _)| patterns.split(' '))
}

/// A template in which only the placeholders for a single request are left.
pub struct RequestTemplate {
    commands: Vec<Vec<Vec<u8>>>,
    size: DataSize,
}

impl RequestTemplate {
    pub fn new(template: &str, size: DataSize) -> RequestTemplate {
        let mut text = template.to_owned();
        while let Some((before, rest)) = text.split_once("<<") {
            let (repeated, after) = rest.split_once(">>").expect("each << has its >>");
            let all: String = (0..size.elements()).map(|j| repeated.replace("{j}", &j.to_string())).collect();
            text = [before, &all, after].concat();
        }
        text = text.replace("{size}", &size.elements().to_string());
        text = text.replace("{half}", &(size.elements() / 2).to_string());
        if text.contains("{value}") {
            text = text.replace("{value}", &size.value());
        }
        RequestTemplate { commands: text.split(';').map(words).filter(|words| !words.is_empty()).collect(), size }
    }

    /// Replaces each `@KEY`.
    pub fn insert_dumps<E>(&mut self, mut dump: impl FnMut(&[u8]) -> Result<Vec<u8>, E>) -> Result<(), E> {
        for word in self.commands.iter_mut().flatten().filter(|word| word.starts_with(b"@")) {
            *word = dump(&word[1..])?;
        }
        Ok(())
    }

    /// The commands of the request with this position in its pipeline, and this number among all.
    pub fn commands(&self, position: usize, number: usize) -> impl Iterator<Item = Vec<Vec<u8>>> {
        // The factor is a prime, so all elements occur.
        let element = number * 7919 % self.size.elements();
        let fill_in = move |word: &Vec<u8>| match str::from_utf8(word) {
            Ok(text) if text.contains('{') => {
                let numbers = [("{i}", position), ("{n}", number), ("{element}", element)];
                let replace = |text: String, (name, value): (&str, usize)| text.replace(name, &value.to_string());
                numbers.into_iter().fold(text.to_owned(), replace).into_bytes()
            }
            _ => word.clone(),
        };
        self.commands.iter().map(move |words| words.iter().map(fill_in).collect())
    }
}

/// Splits as redis-cli does, if a word starts with a quote. Other quotes belong to JSON.
fn words(command: &str) -> Vec<Vec<u8>> {
    if !command.contains(" \"") {
        return command.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
    }
    let mut words = SplitArgs::new();
    words.split(command.as_bytes()).expect("quotes are balanced");
    words.iter().map(<[u8]>::to_vec).collect()
}
