package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"
)

// reply is a message on the demo's socket. A client sends the name of a step as a JSON string, and
// reads replies until one is Done.
type reply struct {
	Output, Error string
	Done          bool
}

func socketOf(dir string) string { return filepath.Join(dir, dataName, "demo.sock") }

func listen(dir string) (net.Listener, error) { return net.Listen("unix", socketOf(dir)) }

// APIOf returns the value of --api for the demo that runs in dir, or "" if none does.
func APIOf(dir string) string {
	conn, err := net.DialTimeout("unix", socketOf(dir), time.Second)
	if err != nil {
		return ""
	}
	conn.Close()
	return socketOfNode(filepath.Join(dir, dataName), 1)
}

// serveSteps takes one step at a time, until ctx ends or a step fails. A step finishes even if its
// client leaves.
func serveSteps(ctx context.Context, l net.Listener, take func(context.Context, string, io.Writer) error) error {
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		var name string
		_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
		if json.NewDecoder(io.LimitReader(conn, 100)).Decode(&name) == nil {
			out, last := replyWriter{json.NewEncoder(conn)}, reply{Done: true}
			_ = out.Encode(reply{}) // the step has begun
			if err = take(ctx, name, out); err != nil {
				last.Error = err.Error()
			}
			if ctx.Err() == nil { // otherwise the error is only a symptom
				_ = out.Encode(last)
			}
		}
		conn.Close()
		if _, refused := errors.AsType[refusal](err); err != nil && !refused {
			return err
		}
	}
}

type replyWriter struct{ *json.Encoder }

func (w replyWriter) Write(p []byte) (int, error) { return len(p), w.Encode(reply{Output: string(p)}) }

const waiting = "Waiting until the demo has started, or has finished another step...\n"

// Take has the demo that runs in dir take a step, and copies the step's output to w.
func Take(ctx context.Context, dir, step string, w io.Writer) error {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socketOf(dir))
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("the demo in %s belongs to another user: take the step as that user", dir)
	} else if err != nil {
		return fmt.Errorf(`no demo is running in %s: start "isergate demo" in another terminal, and take the step from the same directory`, dir)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := json.NewEncoder(conn).Encode(step); err != nil {
		return err
	}
	in := bufio.NewReader(conn)
	_ = conn.SetReadDeadline(time.Now().Add(2 * time.Second))
	if _, err := in.Peek(1); errors.Is(err, os.ErrDeadlineExceeded) {
		fmt.Fprint(w, waiting)
	}
	_ = conn.SetReadDeadline(time.Time{})
	for replies := json.NewDecoder(in); ; {
		var r reply
		switch err := replies.Decode(&r); {
		case ctx.Err() != nil:
			return errors.New("interrupted: the demo still finishes the step")
		case err != nil:
			return errors.New("the demo has stopped: see its terminal")
		case r.Error != "":
			return errors.New(r.Error)
		case r.Done:
			return nil
		}
		fmt.Fprint(w, r.Output)
	}
}
