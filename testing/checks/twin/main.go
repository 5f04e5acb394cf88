// Runs the same seeded sequences of requests against two brokers, and groups the differences of the responses.
package main

import (
	"flag"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	seeds    = flag.Int("seeds", 1, "the number of seeds")
	first    = flag.Int("first", 1, "the first seed")
	workers  = flag.Int("workers", 6, "sequences that run at once")
	only     = flag.String("only", "", "a pattern for the names of sequences, such as 1/log/7$")
	verbose  = flag.Bool("v", false, "print each request, and both responses")
	cosmetic = flag.Bool("cosmetic", false, "also print texts of errors, and fields beside an error")
	examples = flag.Int("examples", 3, "examples for each kind")
	listed   = flag.String("declared", "declared.txt", "patterns of differences that the manual declares")
)

const (
	outcome = iota // one side succeeds, and the other fails
	code           // both fail, with different errors
	value          // both succeed, and a field differs
	beside         // the text of an error, or a field beside an error
	declared
)

var titles = []string{"one side fails", "another error", "another value", "cosmetic", "declared"}

type difference struct {
	rank          int
	kind, example string
}

var (
	keys       = regexp.MustCompile(`\[[^\]]*\]`)
	readOnly   = regexp.MustCompile(`^(Fetch|List|Describe|Find|OffsetFetch|OffsetFor|Heartbeat|ApiV)|Describe$`)
	stateField = regexp.MustCompile(
		`BaseOffset|Generation|ProducerEpoch|Acquired|LowWatermark|Owns|^LeaderID|^SessionID|^StateAfter`,
	)
)

func isError(path string) bool { return strings.HasSuffix(path, "ErrorCode") || path == "Answer" }
func parent(path string) string {
	return path[:strings.LastIndex(path, ".")+1]
}

// compare returns the differences of one step, and whether the brokers may now be in different states.
func compare(a, b step) (found []difference, diverged bool) {
	paths := maps.Clone(a.fields)
	maps.Copy(paths, b.fields)
	sorted := slices.Sorted(maps.Keys(paths))
	var hidden, failed []string
	under := func(path string, parents []string) bool {
		return slices.ContainsFunc(parents, func(p string) bool { return strings.HasPrefix(path, p) })
	}
	add := func(rank int, path, kind string) {
		example := fmt.Sprintf(
			"v%d (%s) %s %s: %.150s | %.150s", a.version, a.label, a.detail, path, a.get(path), b.get(path),
		)
		found = append(found, difference{rank, a.api.Name() + " " + kind, example})
	}
	slices.SortStableFunc(sorted, func(x, y string) int { return strings.Count(x, "[") - strings.Count(y, "[") })
	if a.get("Answer") != b.get("Answer") {
		rank := code
		if a.result() == "OK" || b.result() == "OK" {
			rank = outcome
		}
		add(rank, "Answer", fmt.Sprintf("(%s) %s | %s", a.label, a.result(), b.result()))
		return found, true
	}
	for _, path := range sorted {
		x := a.get(path)
		y := b.get(path)
		if !isError(path) || under(path, hidden) || x == absent || y == absent {
			continue
		}
		if x != y {
			rank := code
			if a.resultAt(parent(path)) == "OK" || b.resultAt(parent(path)) == "OK" {
				rank = outcome
				diverged = !readOnly.MatchString(a.api.Name())
			}
			kind := a.resultAt(parent(path)) + " | " + b.resultAt(parent(path))
			if rank == outcome {
				label := strings.TrimPrefix(strings.TrimPrefix(a.label, "old flow"), "new flow")
				kind = "(" + strings.TrimSpace(label) + ") " + kind
			}
			add(rank, path, kind)
			last := &found[len(found)-1]
			last.example += fmt.Sprintf(
				"  %.160q | %.160q", a.get(parent(path)+"ErrorMessage"), b.get(parent(path)+"ErrorMessage"),
			)
			hidden = append(hidden, parent(path))
		} else if x != "OK" && !strings.HasSuffix(path, "AcknowledgeErrorCode") {
			failed = append(failed, parent(path))
		}
	}
	for _, path := range sorted {
		x := a.get(path)
		y := b.get(path)
		if x == y || under(path, hidden) || path == "ReadBack" && len(hidden) > 0 {
			continue
		}
		rank := value
		kind := keys.ReplaceAllString(path, "")
		if strings.HasSuffix(path, "]") { // an element of a list that only one side has
			hidden = append(hidden, path+".")
			kind += map[bool]string{true: " has an extra element", false: " lacks an element"}[x == absent]
		}
		if strings.HasPrefix(a.label, "after ") || a.label == "partition twice" ||
			path == "ReadBack" || path == "Waited" {
			kind += " (" + a.label + ")"
		}
		if under(path, failed) && !strings.Contains(path, "ErrorRecords") && path != "StateAfter" ||
			strings.HasSuffix(path, "Message") {
			rank = beside
		}
		diverged = diverged || a.api == kmsg.AlterClientQuotas && strings.HasSuffix(a.label, "twice") ||
			rank == value && stateField.MatchString(path) && !readOnly.MatchString(a.api.Name())
		add(rank, path, kind)
	}
	return found, diverged
}

// play runs one sequence on both brokers. It compares them until their states may differ.
func play(
	brokers [2]*broker, id string, story func(*client), number, worker int,
) (found []difference, compared []step) {
	var sides [2]*client
	var wait sync.WaitGroup
	hash := fnv.New64()
	hash.Write([]byte(id))
	name := fmt.Sprintf("x%05x%05x", start%(1<<20), names.Add(1))
	for i, broker := range brokers {
		sides[i] = newClient(broker, rand.New(rand.NewSource(int64(hash.Sum64()))), name, number, worker)
		wait.Go(func() { sides[i].run(story) })
	}
	wait.Wait()
	for i := range min(len(sides[0].steps), len(sides[1].steps)) {
		a := sides[0].steps[i]
		b := sides[1].steps[i]
		if a.api != b.api || a.label != b.label || a.version != b.version {
			if len(found) == 0 {
				found = append(found, difference{
					value,
					"the sequences part",
					fmt.Sprint(a.api.Name(), a.label, " | ", b.api.Name(), b.label),
				})
			}
			break
		}
		more, diverged := compare(a, b)
		if *verbose {
			fmt.Printf(
				"%s v%d (%s) %s %.600s\n    A %.1500s\n    B %.1500s\n", a.api.Name(), a.version, a.label, a.detail,
				a.request, a, b,
			)
			for _, d := range more {
				fmt.Println("    !", titles[d.rank], d.kind, d.example)
			}
		}
		found = append(found, more...)
		compared = append(compared, a)
		if diverged && !sides[0].independent {
			break
		}
	}
	return found, compared
}

func main() {
	flag.Parse()
	brokers := [2]*broker{connect(flag.Arg(0)), connect(flag.Arg(1))}
	for api, a := range brokers[0].versions {
		if b, both := brokers[1].versions[api]; both && kmsg.RequestForKey(int16(api)) != nil {
			common[api] = [2]int16{max(a[0], b[0]), min(a[1], b[1], api.Request().MaxVersion())}
		}
	}
	for _, broker := range brokers {
		newClient(broker, rand.New(rand.NewSource(0)), fmt.Sprint("warm", start), 0, 0).run(warmUp)
	}
	text, err := os.ReadFile(*listed)
	check(err)
	var patterns []*regexp.Regexp
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			patterns = append(patterns, regexp.MustCompile(line))
		}
	}
	var lock sync.Mutex
	var wait sync.WaitGroup
	kinds := map[difference][]string{}
	counts := map[difference]int{}
	reached := map[string]bool{}
	requests := 0
	sequences := 0
	unrepeated := 0
	jobs := make(chan func(int))
	for worker := range *workers {
		wait.Go(func() {
			for job := range jobs {
				job(worker)
			}
		})
	}
	for seed := *first; seed < *first+*seeds; seed++ {
		for _, story := range stories() {
			for number := range story.count {
				id := fmt.Sprintf("%d/%s/%d", seed, story.name, number)
				if !regexp.MustCompile(*only).MatchString(id) || story.isTable && seed != *first {
					continue
				}
				jobs <- func(worker int) {
					found, compared := play(brokers, id, story.run, number, worker)
					lock.Lock()
					for i, d := range found {
						if slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool {
							return p.MatchString(d.kind + " " + d.example)
						}) {
							found[i].rank = declared
						}
					}
					isNew := func(d difference) bool {
						return d.rank < beside && kinds[difference{d.rank, d.kind, ""}] == nil
					}
					repeat := slices.ContainsFunc(found, isNew) && !*verbose
					lock.Unlock()
					again := found // A new kind counts only if a second run of the sequence shows it too.
					if repeat {
						again, _ = play(brokers, id, story.run, number, worker)
					}
					lock.Lock()
					defer lock.Unlock()
					requests += len(compared)
					sequences++
					for _, s := range compared {
						reached[fmt.Sprint(s.api, s.version)] = true
					}
					for _, d := range found {
						if isNew(d) && !slices.ContainsFunc(again, func(e difference) bool {
							return e.kind == d.kind
						}) {
							unrepeated++
							continue
						}
						kind := difference{d.rank, d.kind, ""}
						counts[kind]++
						if len(kinds[kind]) < *examples {
							kinds[kind] = append(kinds[kind], id+" "+d.example)
						}
					}
				}
			}
		}
	}
	close(jobs)
	wait.Wait()
	var ranks [5]int
	for _, d := range slices.SortedFunc(maps.Keys(kinds), func(x, y difference) int {
		return strings.Compare(fmt.Sprint(x.rank, x.kind), fmt.Sprint(y.rank, y.kind))
	}) {
		ranks[d.rank]++
		if d.rank < beside || *cosmetic {
			fmt.Printf(
				"%s, %d times: %s\n    %s\n", titles[d.rank], counts[d], d.kind, strings.Join(kinds[d], "\n    "),
			)
		}
	}
	total := ranks[outcome] + ranks[code] + ranks[value]
	fmt.Printf(
		"%d sequences reached %d versions of APIs. "+
			"Kinds: %d where one side fails, %d with another error, %d with another value.\n",
		sequences, len(reached), ranks[outcome], ranks[code], ranks[value],
	)
	fmt.Printf(
		"Not counted: %d declared kinds, %d cosmetic kinds, and %d differences that did not repeat.\n", ranks[declared],
		ranks[beside], unrepeated,
	)
	fmt.Printf("%d requests compared, %d kinds of difference\n", requests, total)
	os.Exit(min(total, 1))
}

func check(err error) {
	if err != nil {
		fmt.Println("no set-up:", err)
		os.Exit(2)
	}
}

func errorName(code int16) string {
	if code == 0 {
		return "OK"
	}
	if known := kerr.TypedErrorForCode(code); known.Code == code {
		return known.Message
	}
	return fmt.Sprint("ERROR_", code)
}
