// Parses the requests and replies of a transcript. A meta command becomes the classic command with the same effect.

package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

type exchange struct {
	line       string
	start, end int64
	request    request
	reply      reply
}

type request struct {
	command, key        string
	value, flags, token string
	expires             bool
	delta               uint64
}

// reply has an empty string for each detail that the server did not send.
type reply struct {
	status                   status
	value, flags, token, ttl string
}

type status int

const (
	// No state explains an invalid reply.
	invalid status = iota
	inDoubt
	success
	notStored
	exists
	notFound
	notNumeric
)

var statuses = map[string]status{
	"": inDoubt, "SERVER_ERROR": inDoubt,
	"STORED": success, "DELETED": success, "TOUCHED": success, "HD": success, "VA": success,
	"NOT_STORED": notStored, "NS": notStored,
	"EXISTS": exists, "EX": exists,
	"NOT_FOUND": notFound, "NF": notFound, "EN": notFound, "END": notFound,
}

// The number of words in each classic command.
var classicWords = map[string]int{
	"set": 5, "add": 5, "replace": 5, "append": 5, "prepend": 5, "cas": 6,
	"gets": 2, "gats": 3, "touch": 3, "incr": 3, "decr": 3, "delete": 2,
}

// The classic command for each meta command and its flag M.
var metaCommands = map[string]string{
	"ms S": "set", "ms E": "add", "ms R": "replace", "ms A": "append", "ms P": "prepend",
	"mg ": "get", "md ": "delete", "ma ": "incr", "ma D": "decr",
}

// parseTranscript returns the history of each key.
func parseTranscript(text string) (map[string][]exchange, error) {
	histories := map[string][]exchange{}
	hasSuccess := false

	for line := range strings.Lines(text) {
		one, err := parseExchange(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return nil, fmt.Errorf("%q: %w", line, err)
		}

		histories[one.request.key] = append(histories[one.request.key], one)
		hasSuccess = hasSuccess || one.reply.status == success
	}

	if !hasSuccess {
		return nil, errors.New("no request has succeeded, so the transcript proves nothing")
	}
	return histories, nil
}

func parseExchange(line string) (exchange, error) {
	fields := strings.Split(line, "\t")
	if len(fields) != 5 {
		return exchange{}, errors.New("expected five fields")
	}

	start, startErr := strconv.ParseInt(fields[1], 10, 64)
	end, endErr := strconv.ParseInt(fields[2], 10, 64)
	sent, sentErr := strconv.Unquote(fields[3])
	got, gotErr := strconv.Unquote(fields[4])
	parsed, requestErr := parseRequest(sent)

	one := exchange{line: line, start: start, end: end, request: parsed, reply: parseReply(got)}
	return one, errors.Join(startErr, endErr, sentErr, gotErr, requestErr)
}

func parseRequest(text string) (sent request, err error) {
	line, value, _ := strings.Cut(text, "\r\n")
	words := strings.Split(line, " ")
	if len(words) < 2 {
		return sent, errors.New("the request has no key")
	}

	sent = request{command: words[0], key: words[1], value: value}
	if len(words) != classicWords[sent.command] {
		return parseMeta(sent, metaFlags(words[2:]))
	}

	switch sent.command {
	case "gets":
		sent.command = "get"
	case "gats":
		sent = request{command: "gat", key: words[2], expires: words[1] != "0"}
	case "touch":
		sent.expires = words[2] != "0"
	case "incr", "decr":
		sent.delta, err = strconv.ParseUint(words[2], 10, 64)
	case "cas":
		sent.token = words[5]
		fallthrough
	case "set", "add", "replace":
		sent.flags = words[2]
		sent.expires = words[3] != "0"
	}
	return sent, err
}

func parseMeta(sent request, flags map[byte]string) (_ request, err error) {
	ttl, hasTTL := flags['T']
	_, wantsValue := flags['v']

	sent.command = metaCommands[sent.command+" "+flags['M']]
	sent.flags = flags['F']
	sent.token = flags['C']
	sent.expires = hasTTL && ttl != "0"

	switch {
	case sent.command == "":
		err = errors.New("unknown command")
	case sent.command == "set" && sent.token != "":
		sent.command = "cas"
	case sent.command == "get" && hasTTL && wantsValue:
		sent.command = "gat"
	case sent.command == "get" && hasTTL:
		sent.command = "touch"
	case sent.command == "incr" || sent.command == "decr":
		sent.delta, err = strconv.ParseUint(flags['D'], 10, 64)
	}
	return sent, err
}

func parseReply(text string) reply {
	line, value, _ := strings.Cut(text, "\r\n")
	words := strings.Split(line, " ")

	if _, err := strconv.ParseUint(line, 10, 64); err == nil {
		return reply{status: success, value: line}
	}
	if line == "CLIENT_ERROR cannot increment or decrement non-numeric value" {
		return reply{status: notNumeric}
	}
	if words[0] == "VALUE" && len(words) == 5 {
		return reply{status: success, value: value, flags: words[2], token: words[4]}
	}

	flags := metaFlags(words[1:])
	return reply{status: statuses[words[0]], value: value, flags: flags['f'], token: flags['c'], ttl: flags['t']}
}

func metaFlags(words []string) map[byte]string {
	flags := map[byte]string{}
	for _, word := range words {
		if word != "" {
			flags[word[0]] = word[1:]
		}
	}
	return flags
}
