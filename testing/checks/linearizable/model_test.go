package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

// isLinearizable checks operations of the form "KIND PHASE FIELDS". The one with index n runs at the time n.
func isLinearizable(t *testing.T, story string) bool {
	var history strings.Builder
	for at, line := range strings.Split(story, "; ") {
		words := strings.SplitN(line, " ", 3)
		text := fmt.Sprintf("{op:key,called:%d,at:%d,kind:%s,phase:%s,%s}", at, at, words[0], words[1], words[2])
		history.WriteString(regexp.MustCompile("[A-Za-z]+").ReplaceAllString(text, `"$0"`))
	}
	groups, err := read(strings.NewReader(history.String()))
	if err != nil {
		t.Fatal(err)
	}
	return porcupine.CheckOperations(model, groups[0])
}

func TestEachAnomalyDiffersFromACorrectHistoryInOnePlace(t *testing.T) {
	const put, grant = "put ok key:1,value:1,revision:5; ", "acquire ok expected:-1,revision:5"
	const none, second = "get ok key:1,revision:-1", "; acquire ok expected:-1,revision:7"
	for name, row := range map[string]struct{ story, right, wrong string }{
		"stale read":     {put + "%s", "get ok key:1,value:1,revision:5", none},
		"lost deletion":  {put + "delete ok key:1,revision:6; %s", none, "get ok key:1,value:1,revision:5"},
		"two winners":    {put + "put ok key:1,expected:%s,revision:6", "5", "-1"},
		"wrong refusal":  {put + "put fail key:1,expected:3,unmet:KeyOffset,revision:%s", "5", "4"},
		"refused write":  {"put %s key:1,value:2; " + none + "; get ok key:1,value:2,revision:9", "info", "fail"},
		"unknown write":  {put + "put info key:1,value:2,expected:%s; get ok key:1,value:2,revision:9", "5", "4"},
		"old revision":   {put + "put info key:1,value:2; get ok key:1,value:2,revision:%s", "6", "5"},
		"written twice":  {"delete info key:1; " + put + none + "; put ok key:1,revision:8%s", "", "; " + none},
		"two holders":    {grant + ",until:%s" + second, "1", "2"},
		"lost renewal":   {grant + "; renew ok fence:5,until:%s" + second, "2", "3"},
		"wrong release":  {grant + ",until:9; release info fence:%s" + second, "5", "4"},
		"old token":      {grant + second + "; put ok key:1,revision:8,fence:%s", "7", "5"},
		"falling token":  {grant + "; acquire ok expected:-1,revision:%s", "6", "4"},
		"changed token":  {grant + "; renew ok fence:5; get ok revision:6,token:%s", "5", "6"},
		"inner renewal":  {grant + ",value:1; renew %s value:1; get ok value:1,revision:6,token:5", "info", "fail"},
		"revived lease":  {grant + "; get ok revision:-1; renew %s,fence:5", "fail unmet:Fence,revision:-1", "ok key:0"},
		"free lock":      {"acquire %s expected:-1; acquire fail expected:-1,unmet:KeyOffset", "info", "fail"},
		"unknown holder": {"acquire %s expected:-1; put fail key:1,fence:2,unmet:Fence,revision:4", "info", "fail"},
	} {
		if !isLinearizable(t, fmt.Sprintf(row.story, row.right)) {
			t.Errorf("%s: the correct history fails", name)
		}
		if isLinearizable(t, fmt.Sprintf(row.story, row.wrong)) {
			t.Errorf("%s: the anomaly passes", name)
		}
	}
}
