package api

import (
	"net/url"
	"slices"
	"testing"
)

func FuzzListQuery(f *testing.F) {
	for _, seed := range []string{"label=a=b&label=c&after=v&limit=2", "limit=-1", "label==", "limit=99999999999999999999"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		query, _ := url.ParseQuery(text)
		page, labels, err := parseListQuery(query)
		if err != nil {
			return
		}
		VolumeFilter{Page: page, Labels: labels}.apply([]Volume{{Name: "v"}})
		if again, same, err := parseListQuery(listQuery(page, labels)); err != nil || again != page || !slices.Equal(same, labels) {
			t.Errorf("%+v %q became %+v %q, %v", page, labels, again, same, err)
		}
	})
}
