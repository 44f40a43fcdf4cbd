// Checks with Porcupine that one memcached could have given the replies of a transcript:
//
//	porcupine [-evictions] FILE
//
// A line of the file has these fields, with tabs between them: the server, the times of request and reply in
// microseconds, and the quoted texts of both. An empty reply stands for none.
//
// The program shares no code with memring or its other checkers.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	exitLinearizable = 0
	exitViolated     = 1
	exitError        = 2
	exitUndecided    = 3
)

// Nearly all keys take less than a millisecond.
const timeoutPerKey = time.Minute

// The transcript has the other keys.
const printedKeysMax = 2

func main() {
	evictions := flag.Bool("evictions", false, "the cache is full, so an item may disappear at any time")
	flag.Parse()

	transcript, err := os.ReadFile(flag.Arg(0))
	exitOn(err)

	histories, err := parseTranscript(string(transcript))
	exitOn(err)

	os.Exit(check(os.Stdout, histories, memcached(*evictions), timeoutPerKey))
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "porcupine:", err)
		os.Exit(exitError)
	}
}

// check prints a summary and the first violations, and returns the exit code.
func check(out io.Writer, histories map[string][]exchange, model porcupine.Model, timeout time.Duration) int {
	var violated []string
	requests := 0

	for _, key := range slices.Sorted(maps.Keys(histories)) {
		requests += len(histories[key])

		switch porcupine.CheckOperationsTimeout(model, operations(histories[key]), timeout) {
		case porcupine.Illegal:
			violated = append(violated, key)
		case porcupine.Unknown:
			fmt.Fprintf(out, "%s is undecided after %v; %d keys before it are not linearizable\n", key, timeout, len(violated))
			printHistory(out, key, histories[key])
			return exitUndecided
		}
	}

	fmt.Fprintf(out, "%d requests on %d keys, %d keys not linearizable\n", requests, len(histories), len(violated))
	if len(violated) == 0 {
		return exitLinearizable
	}

	// The shortest histories are the easiest to read.
	slices.SortStableFunc(violated, func(a, b string) int { return len(histories[a]) - len(histories[b]) })
	for _, key := range violated[:min(len(violated), printedKeysMax)] {
		printHistory(out, key, histories[key])
	}
	return exitViolated
}

// operations leaves each write in doubt open beyond the end of the history, so it takes effect once or never.
func operations(history []exchange) []porcupine.Operation {
	var last int64
	for _, one := range history {
		last = max(last, one.start, one.end)
	}

	all := []porcupine.Operation{{Input: endOfHistory{}, Call: last + 1, Return: last + 1}}
	for _, one := range history {
		operation := porcupine.Operation{Input: one.request, Output: one.reply, Call: one.start, Return: one.end}
		if one.reply.status == inDoubt {
			operation.Return = last + 2
		}
		all = append(all, operation)
	}
	return all
}

func printHistory(out io.Writer, key string, history []exchange) {
	slices.SortStableFunc(history, func(a, b exchange) int { return cmp.Compare(a.start, b.start) })

	fmt.Fprintf(out, "  %s:\n", key)
	for _, one := range history {
		fmt.Fprintf(out, "    %s\n", one.line)
	}
}
