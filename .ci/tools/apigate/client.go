package main

import (
	"fmt"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// compileClient builds a program that uses every name of a released API with its released type.
// The compiler thus confirms the verdict of compare, which edits the types that it compares.
func compileClient(released []byte) error {
	api, err := read(released)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "apigate")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "client.go")
	if err := os.WriteFile(file, []byte(clientSource(api)), 0o666); err != nil {
		return err
	}
	if out, err := exec.Command("go", "build", file).CombinedOutput(); err != nil {
		return fmt.Errorf("a client of the released API does not compile: %w\n%s", err, out)
	}
	return nil
}

// client is the source of that program.
type client struct {
	imports map[string]string // local names by path
	body    strings.Builder
}

func clientSource(api []*types.Package) string {
	c := &client{imports: map[string]string{}}
	for _, p := range api {
		for _, name := range p.Scope().Names() {
			if token.IsExported(name) && p.Name() != "main" {
				c.useObject(c.qualify(p)+"."+name, p.Scope().Lookup(name))
			}
		}
	}
	head, body := "package client\n", c.body.String()
	for path, name := range c.imports {
		if strings.Contains(body, name+".") {
			head += fmt.Sprintf("import %s %q\n", name, path)
		}
	}
	return head + body
}

func (c *client) qualify(p *types.Package) string {
	if internal(p.Path()) {
		return "internal"
	}
	if c.imports[p.Path()] == "" {
		c.imports[p.Path()] = fmt.Sprint(p.Name(), "_", len(c.imports))
	}
	return c.imports[p.Path()]
}

// useObject leaves generic declarations to compare.
func (c *client) useObject(name string, o types.Object) {
	if t, ok := o.Type().(interface{ TypeParams() *types.TypeParamList }); ok && t.TypeParams().Len() > 0 {
		return
	}
	switch o.(type) {
	case *types.Const:
		fmt.Fprintf(&c.body, "const _ %s = %s\n", c.spell(o.Type()), name)
	case *types.TypeName:
		fmt.Fprintf(&c.body, "func _(x %s) {\n", name)
		c.useMembers(o.Type())
		c.body.WriteString("}\n")
	default:
		c.useValue(name, o)
	}
}

// useMembers uses the fields and methods of the variable x, and implements it if it is an interface.
func (c *client) useMembers(t types.Type) {
	switch u := t.Underlying().(type) {
	case *types.Struct:
		for f := range u.Fields() {
			c.useValue("x."+f.Name(), f)
		}
	case *types.Interface:
		spelled := c.spell(u)
		for m := range u.Methods() {
			if c.useValue("x."+m.Name(), m); !m.Exported() {
				spelled = ""
			}
		}
		if spelled != "" {
			fmt.Fprintf(&c.body, "x = (%s)(nil)\n", spelled)
		}
	}
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		c.useValue("x."+m.Obj().Name(), m.Obj())
	}
}

func (c *client) useValue(expression string, o types.Object) {
	if o.Exported() {
		fmt.Fprintf(&c.body, "var _ %s = %s\n", c.spell(o.Type()), expression)
	}
}

var unspellable = regexp.MustCompile(`^untyped |\binternal\.|_\d+\.[a-z]`)

// spell returns "" for a type that a client cannot name.
func (c *client) spell(t types.Type) string {
	if text := types.TypeString(t, c.qualify); !unspellable.MatchString(text) {
		return strings.ReplaceAll(text, "#rv", "rv") // results that the compiler has named
	}
	return ""
}
