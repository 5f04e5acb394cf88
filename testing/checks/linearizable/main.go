// Checks with porcupine that histories of keys and locks are linearizable. The arguments are files or patterns.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

// The time for the search in one group. A search that needs more fails the check.
const timeout = 30 * time.Second

var model = (&porcupine.NondeterministicModel{
	Init:  func() []any { return []any{emptyStore()} },
	Step:  func(state, op, _ any) []any { return successors(state.(store), op.(operation)) },
	Equal: func(a, b any) bool { return a == b },
	DescribeOperation: func(op, _ any) string {
		text, _ := json.Marshal(op)
		return string(text)
	},
}).ToModel()

// read returns the operations of each group. No operation concerns two groups, so each is checked alone.
func read(history io.Reader) (map[int][]porcupine.Operation, error) {
	groups := map[int][]porcupine.Operation{}
	end := porcupine.Operation{Input: operation{Kind: "end"}, Call: never - 1, Return: never - 1}
	var all []operation
	tokens := map[int64]*int64{}
	for lines := json.NewDecoder(history); lines.More(); {
		op := operation{Revision: unnamed, Token: absent}
		if err := lines.Decode(&op); err != nil {
			return nil, err
		}
		if op.Key < 0 || op.Key >= keys {
			return nil, fmt.Errorf("a group has no key %d", op.Key)
		}
		if op.Token != absent {
			tokens[op.Value] = &op.Token
		}
		all = append(all, op)
	}
	for _, op := range all {
		// A renewal inside a call to acquire names only its holder. It matters only if a read has seen that holder.
		if op.Kind == "renew" && op.Fence == nil {
			op.Fence = tokens[op.Value]
		}
		if op.Op != "key" || (op.Phase == "fail" && op.Unmet == "") || (op.Kind == "renew" && op.Fence == nil) {
			continue
		}
		if op.Phase == "info" {
			op.At = never
		}
		if groups[op.Group] == nil {
			groups[op.Group] = []porcupine.Operation{end}
		}
		timed := porcupine.Operation{ClientId: op.Process, Input: op, Call: op.Called, Return: op.At}
		groups[op.Group] = append(groups[op.Group], timed)
	}
	return groups, nil
}

// check returns the number of operations in a linearizable history.
func check(path string) (count int, err error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	groups, err := read(file)
	for group, operations := range groups {
		switch porcupine.CheckOperationsTimeout(model, operations, timeout) {
		case porcupine.Unknown:
			return 0, fmt.Errorf("the search in group %d has not ended within %v", group, timeout)
		case porcupine.Illegal:
			_, found := porcupine.CheckOperationsVerbose(model, operations, timeout)
			drawn := porcupine.VisualizePath(model, found, path+".html")
			return 0, errors.Join(fmt.Errorf("group %d is not linearizable, see %s.html", group, path), drawn)
		}
		count += len(operations) - 1
	}
	return count, err
}

func main() {
	var paths []string
	for _, pattern := range os.Args[1:] {
		matches, _ := filepath.Glob(pattern)
		if matches == nil {
			matches = []string{pattern}
		}
		paths = append(paths, matches...)
	}
	operations, passed := 0, 0
	for _, path := range paths {
		if count, err := check(path); err != nil {
			fmt.Printf("%s: %v\n", path, err)
		} else {
			operations, passed = operations+count, passed+1
		}
	}
	fmt.Printf("%d of %d histories are linearizable, with %d operations\n", passed, len(paths), operations)
	if passed < len(paths) || operations == 0 {
		os.Exit(1)
	}
}
