// Command cmd copies the manual from the working directory, for deploy/dist.
package main

import (
	"log"
	"os"

	"github.com/isergate/isergate/internal/manual"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 || manual.Layouts[os.Args[1]] == nil {
		log.Fatal("usage: go run ./internal/manual/cmd tarball|package DIRECTORY")
	}
	if err := manual.Layouts[os.Args[1]].Copy(os.DirFS("."), os.Args[2]); err != nil {
		log.Fatal(err)
	}
}
