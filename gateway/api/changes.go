package api

import (
	"bufio"
	"cmp"
	"context"
	"net/http"
	"net/url"

	"github.com/isergate/isergate/gateway/diskimage"
)

// ChangeService is implemented by a Service that exports the changes between two snapshots.
type ChangeService interface {
	// ExportChanges calls read with the changes that lead to the snapshot name, which is
	// VOLUME@SNAPSHOT, from the volume's earlier snapshot since. An older gateway answers with CodeInvalid.
	ExportChanges(ctx context.Context, name, since string, read func(diskimage.Changes) error) error
}

// CheckSince returns an error unless since can be the base of an incremental export of s.
func CheckSince(s, since Snapshot) error {
	switch {
	case since.UUID == s.UUID:
		return Errorf(CodeInvalid, "cannot export %s@%s since itself: name the snapshot of the previous export", s.Volume, s.Name)
	case since.LSN > s.LSN:
		return Errorf(CodeInvalid, "cannot export %s@%s since %s, which is newer: swap the two snapshots", s.Volume, s.Name, since.Name)
	}
	return nil
}

// ExportChanges implements ChangeService.
func (c *Client) ExportChanges(ctx context.Context, name, since string, read func(diskimage.Changes) error) error {
	query := url.Values{"format": {diskimage.Incremental}, "since": {since}}
	body, err := c.send(ctx, http.MethodGet, volumePath(name)+"/image?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	defer body.Close()
	changes, err := diskimage.ReadChanges(bufio.NewReaderSize(body, pieceBuffer))
	if err != nil {
		return err
	}
	return read(changes)
}

func exportChanges(images ImageService, c request, w http.ResponseWriter) error {
	s, ok := images.(ChangeService)
	since := c.http.URL.Query().Get("since")
	if !ok {
		return Errorf(CodeInvalid, "incremental exports are not supported")
	} else if c.args[1] != diskimage.Incremental || since == "" {
		return Errorf(CodeInvalid, "an incremental export needs both format=incremental and since=SNAPSHOT")
	}
	began := false
	err := s.ExportChanges(c.ctx, c.args[0], since, func(changes diskimage.Changes) error {
		began = true
		w.Header().Set("Content-Type", octetStream)
		w.Header().Set("Cache-Control", "no-store")
		out := bufio.NewWriterSize(w, pieceBuffer)
		return cmp.Or(diskimage.WriteChanges(c.ctx, out, changes), out.Flush())
	})
	if began && err != nil {
		return interrupted{err}
	}
	return err
}
