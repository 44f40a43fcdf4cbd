//! The scenario `minority`: one of three nodes is cut off. The others must serve every command, and it must never claim
//! a result that it cannot know.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::client::Framing;
use memring_launcher::clock::{now_us, pause, seconds_since};
use memring_launcher::{Client, Cluster};

use super::cluster::connect;
use super::copies::{Convergence, wait_equal};
use super::namespaces::NetNamespaces;
use super::scenarios::FaultOptions;
use crate::check::evictable::Memory;

/// The node that is cut off.
const ISOLATED: usize = 2;

/// Items that the others store and delete meanwhile.
const ITEMS: usize = 4_000;

/// How long the others may take to serve every command.
const SERVED_WITHIN: Duration = Duration::from_secs(10);

/// When the isolated node is queried, counted from the cut: before it may have noticed, and after it surely has.
const QUERY_AFTER: [Duration; 3] = [Duration::ZERO, Duration::from_secs(2), Duration::from_secs(6)];

/// The replies allowed from a node that is cut off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AllowedReply {
    /// Only a server error.
    Error,
    /// A server error or a miss, which sends the client to the source of the data.
    Miss,
    /// Any reply, because the command concerns the node itself or its own copy.
    Local,
}

/// A command to test: the request, with `{k}` for a key and `{t}` for its cas token; how its reply ends; the reply of a
/// healthy cluster if the key holds 1, and if it is absent; and the replies allowed from an isolated node.
struct Case(&'static str, Framing, &'static str, &'static str, AllowedReply);

use AllowedReply::{Error, Local, Miss};
use Framing::{Single, UntilEnd};

#[rustfmt::skip]
const COMMANDS: &[Case] = &[
    Case("get {k}", UntilEnd, "VALUE {k} 0 1", "END", Miss),
    Case("gets {k}", UntilEnd, "VALUE {k} 0 1 {t}", "END", Miss),
    Case("gat 100 {k}", UntilEnd, "VALUE {k} 0 1", "END", Miss),
    Case("gats 100 {k}", UntilEnd, "VALUE {k} 0 1 {t}", "END", Miss),
    Case("mg {k} v", Single, "VA 1", "EN", Miss),
    Case("mg {k}", Single, "HD", "EN", Miss),
    Case("mg {k} v N30", Single, "VA 1", "VA 0 W", Miss),
    Case("mg {k} v R30", Single, "VA 1", "EN", Miss),
    Case("mg {k} v T30", Single, "VA 1", "EN", Miss),
    Case("me {k}", Single, "ME {k} ", "EN", Miss),
    Case("set {k} 0 0 1\r\n2", Single, "STORED", "STORED", Error),
    Case("add {k} 0 0 1\r\n2", Single, "NOT_STORED", "STORED", Error),
    Case("replace {k} 0 0 1\r\n2", Single, "STORED", "NOT_STORED", Error),
    Case("append {k} 0 0 1\r\n2", Single, "STORED", "NOT_STORED", Error),
    Case("prepend {k} 0 0 1\r\n2", Single, "STORED", "NOT_STORED", Error),
    Case("cas {k} 0 0 1 {t}\r\n2", Single, "STORED", "NOT_FOUND", Error),
    Case("incr {k} 1", Single, "2", "NOT_FOUND", Error),
    Case("decr {k} 1", Single, "0", "NOT_FOUND", Error),
    Case("touch {k} 100", Single, "TOUCHED", "NOT_FOUND", Error),
    Case("delete {k}", Single, "DELETED", "NOT_FOUND", Error),
    Case("ms {k} 1\r\n2", Single, "HD", "HD", Error),
    Case("ms {k} 1 MS\r\n2", Single, "HD", "HD", Error),
    Case("ms {k} 1 ME\r\n2", Single, "NS", "HD", Error),
    Case("ms {k} 1 MR\r\n2", Single, "HD", "NS", Error),
    Case("ms {k} 1 MA\r\n2", Single, "HD", "NS", Error),
    Case("ms {k} 1 MP\r\n2", Single, "HD", "NS", Error),
    Case("ms {k} 1 MA N30\r\n2", Single, "HD", "HD", Error),
    Case("ms {k} 1 C{t}\r\n2", Single, "HD", "NF", Error),
    Case("ms {k} 1 C{t} I\r\n2", Single, "HD", "NF", Error),
    Case("md {k}", Single, "HD", "NF", Error),
    Case("md {k} C{t}", Single, "HD", "NF", Error),
    Case("md {k} I T30", Single, "HD", "NF", Error),
    Case("ma {k} v", Single, "VA 1", "NF", Error),
    Case("ma {k} MD v", Single, "VA 1", "NF", Error),
    Case("ma {k} N30 J5 v", Single, "VA 1", "VA 1", Error),
    // One copy decides these: level one is the only level at which an isolated node serves.
    Case("mg {k} v Lone", Single, "VA 1", "EN", Local),
    Case("ms {k} 1 Lone\r\n2", Single, "HD", "HD", Local),
    Case("mn", Single, "MN", "MN", Local),
    Case("verbosity 0", Single, "OK", "OK", Local),
    Case("version", Single, "VERSION ", "VERSION ", Local),
    Case("stats", UntilEnd, "STAT ", "STAT ", Local),
];

/// Cuts a node off, checks and prints the replies of both sides, and measures how soon the copies are equal after the
/// heal.
pub fn run(cluster: &mut Cluster, namespaces: &NetNamespaces, options: &FaultOptions) -> Result<(), String> {
    let nodes = cluster.clients();
    fill(nodes[0], "before", 0)?;
    let tokens = prepare(nodes[0])?;
    cut_off(namespaces)?;
    let cut_us = now_us();
    let mut answers = vec![BTreeSet::new(); COMMANDS.len()];
    let mut wrong = Vec::new();
    for after in QUERY_AFTER {
        pause(after.saturating_sub(Duration::from_micros(now_us() - cut_us)));
        wrong = std::thread::scope(|scope| {
            // Both sides at once, from the moment of the cut on.
            let others =
                (after == Duration::ZERO).then(|| scope.spawn(|| use_majority(&nodes[..ISOLATED], cut_us, options)));
            query_isolated(nodes[ISOLATED], &tokens, &mut answers)?;
            others.map_or(Ok(std::mem::take(&mut wrong)), |others| others.join().expect("a client does not panic"))
        })?;
    }
    wrong.extend(check_replies(&answers));
    fill(nodes[0], "after", ITEMS / 4)?;
    let dropped = namespaces.heal()?;
    let Convergence { seconds, items, differed } = wait_equal(&nodes, options.memory)?;
    if differed.is_empty() {
        return Err("the copies were equal all the time: nothing was tried".to_owned());
    }
    println!(
        "minority: {items} items equal on all nodes {seconds:.1} s after the heal, {} copies of them not at once; {dropped} \
         packets were dropped",
        differed.len()
    );
    cluster.wait_healthy()?;
    wrong.extend(flush(cluster, namespaces)?);
    if wrong.is_empty() {
        println!("minority: ok");
        return Ok(());
    }
    Err(format!("{} wrong answers:\n  {}", wrong.len(), wrong.join("\n  ")))
}

fn cut_off(namespaces: &NetNamespaces) -> Result<(), String> {
    (0..ISOLATED).try_for_each(|node| namespaces.cut(node, ISOLATED))
}

/// Changes on the majority's side the keys that the isolated node is queried for, then tests every command there.
fn use_majority(majority: &[SocketAddr], cut_us: u64, options: &FaultOptions) -> Result<Vec<String>, String> {
    let seconds = change_keys(majority, cut_us, options.memory)?;
    println!("minority: the other two had changed every key {seconds:.1} s after the cut");
    query_majority(majority, cut_us)
}

fn error_text(error: io::Error) -> String {
    error.to_string()
}

/// Stores the items, except the first `deleted`, which it deletes.
fn fill(node: SocketAddr, what: &str, deleted: usize) -> Result<(), String> {
    let mut conn = connect(node).map_err(error_text)?;
    let mut requests: Vec<(String, &str)> = (0..deleted).map(|item| (format!("md item-{item}"), "HD")).collect();
    requests.extend((deleted..ITEMS).map(|item| (format!("ms item-{item} {} T0\r\n{what}", what.len()), "HD")));
    for some in requests.chunks(100) {
        let bytes: String = some.iter().map(|(request, _)| format!("{request}\r\n")).collect();
        conn.try_send(bytes.as_bytes()).map_err(error_text)?;
        for (request, expected) in some {
            let reply = conn.try_reply(Single).map_err(error_text)?;
            if !reply.line.starts_with(expected) {
                return Err(format!("{request:?} was answered {}", reply.line));
            }
        }
    }
    Ok(())
}

/// What the majority does after the cut to each of the keys on which the isolated node is queried.
const KEY_STATES: [&str; 4] = ["kept", "changed", "deleted", "created"];

fn case_key(command: usize, case: &str) -> String {
    format!("case-{command}-{case}")
}

/// Stores the items that exist before the cut. Returns their cas tokens by command and key state.
fn prepare(node: SocketAddr) -> Result<Vec<Vec<u64>>, String> {
    let mut conn = connect(node).map_err(error_text)?;
    let mut tokens = Vec::new();
    for command in 0..COMMANDS.len() {
        let mut of_command = Vec::new();
        for case in KEY_STATES {
            of_command.push(if case == "created" { 1 } else { store_one(&mut conn, &case_key(command, case))? });
        }
        tokens.push(of_command);
    }
    Ok(tokens)
}

/// Stores the value 1 and returns its cas token.
fn store_one(conn: &mut Client, key: &str) -> Result<u64, String> {
    let reply = conn.try_request(&format!("ms {key} 1 c\r\n1"), Single).map_err(error_text)?;
    let token = reply.line.strip_prefix("HD c").and_then(|token| token.parse().ok());
    token.ok_or_else(|| format!("a set of {key} was answered {}", reply.line))
}

/// Changes, deletes and creates the keys on the majority's side, retrying requests in doubt. Returns the seconds since
/// the cut.
fn change_keys(majority: &[SocketAddr], cut_us: u64, memory: Memory) -> Result<f64, String> {
    for command in 0..COMMANDS.len() {
        for case in &KEY_STATES[1..] {
            let key = case_key(command, case);
            let request = if *case == "deleted" { format!("md {key}") } else { format!("ms {key} 1\r\n5") };
            let mut may_be_gone = memory == Memory::Full;
            retry_until_served(majority[command % ISOLATED], cut_us, |conn| {
                let reply = conn.try_request(&request, Single)?;
                may_be_gone |= reply.is_in_doubt();

                match reply.line.as_str() {
                    "HD" => Ok(Ok(())),
                    "NF" if *case == "deleted" && may_be_gone => Ok(Ok(())),
                    line if reply.is_in_doubt() => Ok(Err(format!("{request:?}: {line}"))),
                    line => Err(io::Error::other(format!("{request:?}: {line}"))),
                }
            })?;
        }
    }
    Ok(seconds_since(cut_us))
}

/// Retries `attempt` until it succeeds, and returns how often it failed. Its inner error is an unmet level. The outer one,
/// such as a wrong reply, is final.
fn retry_until_served(
    node: SocketAddr,
    cut_us: u64,
    mut attempt: impl FnMut(&mut Client) -> io::Result<Result<(), String>>,
) -> Result<usize, String> {
    let mut refused = 0;
    loop {
        let mut conn = connect(node).map_err(error_text)?;
        match attempt(&mut conn).map_err(error_text)? {
            Ok(()) => return Ok(refused),
            Err(why) if seconds_since(cut_us) > SERVED_WITHIN.as_secs_f64() => {
                return Err(format!("the majority does not serve {why}"));
            }
            Err(_) => refused += 1,
        }
    }
}

/// Sends every command to the isolated node. They run concurrently, because a reply may take as long as the node
/// retries.
fn query_isolated(node: SocketAddr, tokens: &[Vec<u64>], answers: &mut [BTreeSet<String>]) -> Result<(), String> {
    let query = |command: usize| -> io::Result<Vec<String>> {
        let Case(request, ends, ..) = &COMMANDS[command];
        let mut conn = connect(node)?;
        let mut replies = Vec::new();
        for (case, token) in KEY_STATES.iter().zip(&tokens[command]) {
            let request = request.replace("{k}", &case_key(command, case)).replace("{t}", &token.to_string());
            replies.push(conn.try_request(&request, *ends)?.line);
        }
        Ok(replies)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..COMMANDS.len()).map(|command| scope.spawn(move || query(command))).collect();
        for (answers, thread) in answers.iter_mut().zip(threads) {
            answers.extend(thread.join().expect("a client does not panic").map_err(error_text)?);
        }
        Ok(())
    })
}

/// Prints the isolated node's replies and returns those that are not allowed.
fn check_replies(answers: &[BTreeSet<String>]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (Case(request, _, _, _, allowed), replies) in COMMANDS.iter().zip(answers) {
        let is_allowed = |line: &&String| match allowed {
            Error => line.starts_with("SERVER_ERROR "),
            Miss => line.starts_with("SERVER_ERROR ") || *line == "END" || *line == "EN",
            Local => true,
        };
        let samples: Vec<&str> = replies.iter().map(String::as_str).take(4).collect();
        let shown = request.replace("\r\n", " ");
        println!("minority: alone {shown:<24} {}", samples.join(" | "));
        wrong.extend(replies.iter().filter(|line| !is_allowed(line)).map(|line| format!("alone {shown}: {line}")));
    }
    wrong
}

/// Tests every command on both nodes of the majority, with a present and an absent key.
fn query_majority(majority: &[SocketAddr], cut_us: u64) -> Result<Vec<String>, String> {
    let (mut wrong, mut total, mut refused) = (Vec::new(), 0, 0);
    for (number, node) in majority.iter().enumerate() {
        for (command, Case(request, ends, present, absent, allowed)) in COMMANDS.iter().enumerate() {
            for (is_present, expected) in [(true, present), (false, absent)] {
                let mut attempts = 0;
                total += 1;
                let outcome = retry_until_served(*node, cut_us, |conn| {
                    attempts += 1;
                    let key = format!("both-{number}-{command}-{is_present}-{attempts}");
                    let token = if is_present { store_one(conn, &key) } else { Ok(1) };
                    let Ok(token) = token else { return Ok(Err(format!("a set of {key}"))) };
                    let fill = |text: &str| text.replace("{k}", &key).replace("{t}", &token.to_string());
                    let line = conn.try_request(&fill(request), *ends)?.line;
                    if line.starts_with(&fill(expected)) {
                        return Ok(Ok(()));
                    }

                    let may_be_unmet =
                        line.starts_with("SERVER_ERROR ") || (*allowed == Miss && (line == "END" || line == "EN"));

                    let why = format!("{request:?}: {line}");
                    if may_be_unmet { Ok(Err(why)) } else { Err(io::Error::other(why)) }
                });
                match outcome {
                    Ok(more) => refused += more,
                    Err(why) => wrong.push(why),
                }
            }
        }
    }
    let (right, seconds) = (total - wrong.len(), seconds_since(cut_us));
    println!(
        "minority: the other two had served {right} of {total} commands rightly {seconds:.1} s after the cut, with {refused} \
         tries in doubt"
    );
    Ok(wrong)
}

/// Tests `flush_all` on both sides. It comes last, because a flush in doubt may take effect later and leave nothing to
/// compare.
fn flush(cluster: &mut Cluster, namespaces: &NetNamespaces) -> Result<Vec<String>, String> {
    let nodes = cluster.clients();
    cut_off(namespaces)?;
    let mut wrong = Vec::new();
    for (request, node, allowed) in [
        ("flush_all", ISOLATED, "SERVER_ERROR "),
        ("flush_all 60", ISOLATED, "SERVER_ERROR "),
        ("flush_all", 0, "OK"),
        ("flush_all 60", 1, "OK"),
    ] {
        let begin_us = now_us();
        let line =
            connect(nodes[node]).and_then(|mut conn| conn.try_request(request, Single)).map_err(error_text)?.line;
        let side = if node == ISOLATED { "alone" } else { "majority" };
        println!("minority: {side} {request:<18} {line} ({:.1} s)", seconds_since(begin_us));
        if !line.starts_with(allowed) {
            wrong.push(format!("{side} {request}: {line}"));
        }
    }
    namespaces.heal()?;
    let Convergence { seconds, items, .. } = wait_equal(&nodes, Memory::Free)?;
    println!("minority: {items} items on all nodes {seconds:.1} s after the heal");
    if items > 0 {
        wrong.push(format!("{items} items are left of a flush"));
    }
    Ok(wrong)
}
