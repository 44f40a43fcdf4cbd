//! Generates every command for the same few keys, at any consistency level, and interprets the replies. Clients of
//! simulated and of real nodes use it, and [`provenance`](crate::check::provenance) checks their histories.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::check::provenance::{INCREMENT, ValueAction, ValueOutcome, stored_number};

/// The prefixes of the keys that belong to a namespace.
pub const NAMESPACES: [&str; 2] = ["a:", "b:"];

/// Two keys without a namespace, and two of each.
pub const KEYS: [&str; 6] = ["contest-0", "contest-1", "a:contest-2", "a:contest-3", "b:contest-4", "b:contest-5"];

/// Most items never expire, so that copies that differ stay visible.
const TTLS: [i64; 10] = [0, 0, 0, 0, 0, 0, 100, 1, 2, -1];

const FLUSHES: [&str; 5] = ["flush_all", "flush_all 1", "flush_over 2", "flush_prefix a:", "flush_prefix b:contest-4"];

/// A command for one key.
#[derive(Clone, Debug)]
pub struct KeyCommand {
    /// The index of the key in [`KEYS`].
    pub key: usize,
    /// What it may do to the value.
    pub action: ValueAction,
    /// Its text without the last CR LF.
    pub line: String,
}

/// A source of random commands.
pub struct CommandGenerator {
    random: StdRng,
    /// The id of the last command.
    id: u64,
    /// The last cas token that a reply has shown, by key.
    tokens: [u64; KEYS.len()],
    /// The highest number that a command gives as its level.
    pub copies_max: usize,
    /// How many spaces follow a few of the numbers.
    pub padding_bytes: usize,
}

impl CommandGenerator {
    /// Creates a generator whose commands have the ids above `id`.
    pub fn new(seed: u64, id: u64, copies_max: usize) -> Self {
        Self { random: StdRng::seed_from_u64(seed), id, tokens: [1; KEYS.len()], copies_max, padding_bytes: 0 }
    }

    /// Returns a command for any key.
    pub fn command(&mut self) -> KeyCommand {
        let key = self.random.random_range(0..KEYS.len());
        self.command_for(key)
    }

    /// Returns a command for this key.
    pub fn command_for(&mut self, key: usize) -> KeyCommand {
        self.id += 1;

        let (action, line) = if self.random.random_bool(0.5) { self.classic(key) } else { self.meta(key) };
        KeyCommand { key, action, line }
    }

    /// Returns a flush of any kind.
    pub fn flush(&mut self) -> &'static str {
        self.pick(&FLUSHES)
    }

    /// Interprets the first line and the data block of a reply for this key, and keeps its cas token for later commands.
    pub fn on_reply(&mut self, key: usize, line: &str, block: Option<&[u8]>) -> ValueOutcome {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let meta_flag = |flag: char| words[1..].iter().find_map(|word| word.strip_prefix(flag));

        let (flags, token) = match words[0] {
            "VALUE" => (words.get(2).copied(), words.get(4).copied()),
            "VA" | "HD" => (meta_flag('f'), meta_flag('c')),
            _ => (None, None),
        };
        if let Some(token) = token {
            self.tokens[key] = token.parse().expect("a cas token is a number");
        }

        let flags = flags.map(|flags| flags.parse().expect("client flags are a number"));
        match words[0] {
            "VALUE" | "VA" => {
                // Padding would only make violations harder to read.
                let value = String::from_utf8_lossy(block.expect("a value has a data block"));
                ValueOutcome::Saw { value: Vec::from_iter(value.split_ascii_whitespace()).join(" "), flags }
            }
            "STORED" | "DELETED" | "TOUCHED" | "HD" | "ME" => ValueOutcome::Done,
            "NOT_STORED" | "EXISTS" | "NOT_FOUND" | "NS" | "EX" | "NF" => ValueOutcome::Declined,
            "CLIENT_ERROR" if line.contains("non-numeric") => ValueOutcome::Declined,
            // With `--unmet miss`, this is also the reply to an `mg` that is in doubt.
            "END" | "EN" => ValueOutcome::Done,
            "SERVER_ERROR" => ValueOutcome::InDoubt,
            number if number.parse::<u64>().is_ok() => ValueOutcome::Saw { value: number.to_owned(), flags },
            _ => panic!("an unexpected reply for {}: {line:?}", KEYS[key]),
        }
    }

    fn classic(&mut self, key: usize) -> (ValueAction, String) {
        let (name, id, token) = (KEYS[key], self.id, self.tokens[key]);
        let ttl = self.pick(&TTLS);

        let (action, verb, option) = match self.random.random_range(0..20) {
            0..4 => (ValueAction::Store(id), "set", String::new()),
            4 => (ValueAction::Store(id), "add", String::new()),
            5 => (ValueAction::Store(id), "replace", String::new()),
            6 => (ValueAction::Store(id), "cas", format!(" {token}")),
            7 => (ValueAction::Append(id), "append", String::new()),
            8 => (ValueAction::Prepend(id), "prepend", String::new()),
            9..12 => return (ValueAction::Increment, format!("incr {name} {INCREMENT}")),
            12 => return (ValueAction::Decrement, format!("decr {name} 1")),
            13 => return (ValueAction::Other, format!("delete {name}")),
            14 => return (ValueAction::Other, format!("touch {name} {ttl}")),
            15 => return (ValueAction::Other, format!("{} {ttl} {name}", self.pick(&["gat", "gats"]))),
            _ => return (ValueAction::Other, format!("{} {name}", self.pick(&["get", "gets"]))),
        };

        let value = self.value_of(action);
        (action, format!("{verb} {name} {id} {ttl} {}{option}\r\n{value}", value.len()))
    }

    fn meta(&mut self, key: usize) -> (ValueAction, String) {
        let (name, id, token) = (KEYS[key], self.id, self.tokens[key]);
        let (ttl, level) = (self.pick(&TTLS), self.level_flag());
        let without_value = |action, verb, flags: &str| (action, format!("{verb} {name}{flags}{level}"));

        let (action, flags) = match self.random.random_range(0..32) {
            0..5 => (ValueAction::Store(id), format!("F{id} T{ttl}")),
            5 => (ValueAction::Store(id), format!("F{id} T{ttl} E{id}")),
            6 => (ValueAction::Store(id), format!("F{id} T{ttl} {}", self.pick(&["ME", "MR"]))),
            7 => (ValueAction::Store(id), format!("F{id} T{ttl} C{token}{}", self.pick(&["", " I"]))),
            8 => (ValueAction::Append(id), "MA".to_owned()),
            9 => (ValueAction::AppendOrCreate(id), format!("MA N{ttl}")),
            10 => (ValueAction::Prepend(id), "MP".to_owned()),
            11..14 => return without_value(ValueAction::Increment, "ma", &format!(" D{INCREMENT} v c")),
            14 => return without_value(ValueAction::Decrement, "ma", &format!(" MD T{ttl} v")),
            15 => {
                let flags = format!(" D{INCREMENT} N{ttl} J{} v", stored_number(id));
                return without_value(ValueAction::IncrementOrCreate(id), "ma", &flags);
            }
            16 | 17 => return without_value(ValueAction::Other, "md", ""),
            18 => return without_value(ValueAction::Other, "md", &format!(" C{token}")),
            19 => return without_value(ValueAction::Other, "md", &format!(" I T{ttl}")),
            20 => return without_value(ValueAction::Empty, "md", " x"),
            21 => return without_value(ValueAction::Empty, "mg", &format!(" v f N{ttl}")),
            22 => return without_value(ValueAction::Other, "mg", " v f R30"),
            23 => return without_value(ValueAction::Other, "mg", &format!(" v f T{ttl}")),
            24 => return (ValueAction::Other, format!("me {name}")),
            _ => return without_value(ValueAction::Other, "mg", " v f c"),
        };

        let value = self.value_of(action);
        (action, format!("ms {name} {} c {flags}{level}\r\n{value}", value.len()))
    }

    fn value_of(&mut self, action: ValueAction) -> String {
        let padding = if self.random.random_bool(0.05) { self.padding_bytes } else { 0 };

        match action {
            ValueAction::Append(id) | ValueAction::AppendOrCreate(id) => format!(" >{id}"),
            ValueAction::Prepend(id) => format!("<{id} "),
            _ => stored_number(self.id).to_string() + &" ".repeat(padding),
        }
    }

    /// Returns the flag `L` with a leading space, or nothing.
    fn level_flag(&mut self) -> String {
        match self.random.random_range(0..10) {
            0 | 1 => " Lone".to_owned(),
            2 => " Lquorum".to_owned(),
            3 => " Lall".to_owned(),
            4 => format!(" L{}", self.random.random_range(1..=self.copies_max)),
            _ => String::new(),
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("there is a choice")
    }
}
