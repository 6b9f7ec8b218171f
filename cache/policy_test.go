package cache

import (
	"os"
	"strings"
	"testing"
)

func TestSentenceForLocalBuckets(t *testing.T) {
	dir, link := t.TempDir(), t.TempDir()+"/link"
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	for url, survives := range map[string]bool{
		"mem:": false, "file://" + dir + "/bucket": false, "file://" + link + "/bucket": false,
		"file://" + dir + "-bucket": true, "s3://bucket": true,
	} {
		if s := (Policy{Ack: Local, Flush: Object}).SentenceFor(url, link); strings.Contains(s, "whole gateway") != survives {
			t.Errorf("%s: %s", url, s)
		}
	}
}

func TestSentenceOnTmpfs(t *testing.T) {
	for _, c := range []struct {
		level    Level
		media    Media
		survives bool
	}{
		{Local, Media{}, true}, {Local, Media{JournalInMemory: true}, false}, {Local, Media{DataInMemory: true}, false},
		{Object, Media{JournalInMemory: true}, true}, {Object, Media{DataInMemory: true}, false},
	} {
		c.media.BucketURL, c.media.DataDir = "file:///data/bucket", "/data"
		if s := (Policy{Ack: c.level, Flush: c.level}).SentenceOn(c.media); strings.Contains(s, "power loss") != c.survives {
			t.Errorf("%+v: %s", c, s)
		}
	}
}

func TestFlushedInFailover(t *testing.T) {
	for p, want := range map[Policy]string{
		{Ack: Local, Flush: Local}:                     "even if",
		{Ack: Quorum, Flush: Quorum, OnUnmet: Degrade}: "even if",
		{Ack: Local, Flush: Quorum}:                    "unless",
	} {
		if got := p.flushedInFailover(); !strings.HasPrefix(got, want) {
			t.Errorf("%+v: %s", p, got)
		}
	}
}
