package main

import (
	"errors"
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"

	"golang.org/x/tools/go/types/typeutil"
)

// additionsFile lists the permitted new exports. It is in the directory of the newest record.
const additionsFile = "api-additions.txt"

// openPackages may gain exports without an entry in additionsFile.
var openPackages = []string{"gateway/api", "gateway/config"}

// checkGrowth returns an error unless file lists exactly the exports that are new since a release.
func checkGrowth(released, current []byte, file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	reasons, err := parseAdditions(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	added, err := newExports(released, current)
	if err != nil {
		return err
	}
	var failures []error
	for _, name := range added {
		if reasons[name] == "" {
			failures = append(failures, fmt.Errorf("new export %s would be frozen by the next release: "+
				"unexport it, keep it within internal packages, or add the line %q to %s", name, name+" REASON", file))
		}
		delete(reasons, name)
	}
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		failures = append(failures, fmt.Errorf("stale entry %s names no new export that needs a reason: remove it from %s", name, file))
	}
	return errors.Join(failures...)
}

// parseAdditions returns the reasons by name. A line has a name and a reason, and # begins a comment.
func parseAdditions(text string) (map[string]string, error) {
	reasons := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		switch {
		case len(words) == 0:
		case len(words) == 1:
			return nil, fmt.Errorf("line %d: %s has no reason: after the name, say why it must be exported", i+1, words[0])
		case reasons[words[0]] != "":
			return nil, fmt.Errorf("line %d: %s is listed twice: remove one entry", i+1, words[0])
		default:
			reasons[words[0]] = strings.Join(words[1:], " ")
		}
	}
	return reasons, nil
}

// growth walks two versions of an API side by side, so a type that has only moved adds nothing.
// The additions that apidiff reports would miss the internal types that have no alias.
type growth struct {
	prefix string // the module's path and a slash
	queue  []typePair
	seen   map[types.Type]bool
	added  []string
}

// typePair holds both versions of the type that a client reaches through name.
type typePair struct {
	name     string
	old, now types.Type
}

// newExports returns sorted names such as "cache", "cache.Open" and "cache.Options.Size". It omits
// the contents of a new package or type.
func newExports(released, current []byte) ([]string, error) {
	old, oldErr := read(released)
	now, nowErr := read(current)
	if err := errors.Join(oldErr, nowErr); err != nil {
		return nil, err
	}
	module, err := exec.Command("go", "list", "-m").Output()
	if err != nil {
		return nil, fmt.Errorf("go list -m: %w", err)
	}
	g := &growth{prefix: strings.TrimSpace(string(module)) + "/", seen: map[types.Type]bool{}}
	for _, p := range now {
		g.visitPackage(old, p)
	}
	for i := 0; i < len(g.queue); i++ { // breadth first, which gives each type its shortest name
		g.visitType(g.queue[i])
	}
	slices.Sort(g.added)
	return slices.Compact(g.added), nil
}

// frozen reports whether o is an export that the module declares outside openPackages.
func (g *growth) frozen(o types.Object) bool {
	if !o.Exported() || o.Pkg() == nil || o.Pkg().Name() == "main" {
		return false
	}
	return strings.HasPrefix(o.Pkg().Path()+"/", g.prefix) && !slices.Contains(openPackages, g.path(o.Pkg()))
}

func (g *growth) path(p *types.Package) string { return strings.TrimPrefix(p.Path(), g.prefix) }

func (g *growth) visitPackage(old []*types.Package, p *types.Package) {
	i := slices.IndexFunc(old, func(q *types.Package) bool { return q.Path() == p.Path() })
	for _, name := range p.Scope().Names() {
		o := p.Scope().Lookup(name)
		switch {
		case !g.frozen(o):
		case i < 0:
			g.added = append(g.added, g.path(p))
		default:
			g.visitObject(g.path(p), old[i].Scope().Lookup(name), o)
		}
	}
}

func (g *growth) visitObject(parent string, old, now types.Object) {
	name := parent + "." + now.Name()
	if old == nil {
		g.added = append(g.added, name)
		return
	}
	pair := typePair{name, old.Type(), now.Type()}
	if _, isType := now.(*types.TypeName); isType {
		g.visitType(pair) // before a constant or variable of this type can lend it a name
	} else {
		g.queue = append(g.queue, pair)
	}
}

func (g *growth) visitType(p typePair) {
	now := types.Unalias(p.now)
	if g.seen[now] {
		return
	}
	g.seen[now] = true
	oldParts, parts := components(p.old), components(now)
	for i := range min(len(oldParts), len(parts)) { // compare reports a difference in number
		g.queue = append(g.queue, typePair{p.name, oldParts[i], parts[i]})
	}
	if named, ok := now.(*types.Named); ok && named.Origin() != named {
		g.visitType(typePair{p.name, p.old, named.Origin()}) // instances of a generic type share its members
		return
	}
	for _, name := range memberNames(now, map[types.Type]bool{}) {
		is, _, _ := types.LookupFieldOrMethod(now, true, nil, name)
		was, _, _ := types.LookupFieldOrMethod(p.old, true, nil, name)
		if is != nil && g.frozen(is) {
			g.visitObject(p.name, was, is)
		}
	}
}

// memberNames lists the exported fields and methods of t and of the types that it embeds.
func memberNames(t types.Type, seen map[types.Type]bool) (names []string) {
	if _, isPointer := t.(*types.Pointer); isPointer || seen[t] {
		return nil
	}
	seen[t] = true
	for _, m := range typeutil.IntuitiveMethodSet(t, nil) {
		names = append(names, m.Obj().Name())
	}
	if s, ok := t.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			names = append(names, f.Name())
			inner := types.Unalias(f.Type())
			if pointer, ok := inner.(*types.Pointer); ok {
				inner = pointer.Elem()
			}
			if f.Embedded() {
				names = append(names, memberNames(inner, seen)...)
			}
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !token.IsExported(name) })
}

// components lists the keys, elements, parameters, results and type arguments of t.
func components(t types.Type) (parts []types.Type) {
	switch u := t.Underlying().(type) {
	case *types.Map:
		parts = append(parts, u.Key(), u.Elem())
	case interface{ Elem() types.Type }:
		parts = append(parts, u.Elem())
	case *types.Signature:
		for _, tuple := range []*types.Tuple{u.Params(), u.Results()} {
			for v := range tuple.Variables() {
				parts = append(parts, v.Type())
			}
		}
	}
	if named, ok := types.Unalias(t).(*types.Named); ok {
		parts = slices.AppendSeq(parts, named.TypeArgs().Types())
	}
	return parts
}
