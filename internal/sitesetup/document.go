package sitesetup

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Document is a configuration file that is edited by dotted keys. Values and comments keep their
// spelling. The zero value is empty.
type Document struct{ root yaml.Node }

// Parse reads a YAML mapping. It does not check the keys.
func Parse(text []byte) (*Document, error) {
	var file yaml.Node
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	if len(file.Content) == 0 || file.Content[0].Tag == "!!null" {
		return new(Document), nil
	}
	if file.Content[0].Kind != yaml.MappingNode {
		return nil, errors.New("the configuration is not a mapping of keys to values")
	}
	return &Document{joinSections(*file.Content[0])}, nil
}

// joinSections appends the keys of a repeated section to its first occurrence.
func joinSections(root yaml.Node) yaml.Node {
	pairs := root.Content
	root.Content = nil
	for pair := range slices.Chunk(pairs, 2) {
		first := index(&root, pair[0].Value)
		switch {
		case first > 0 && root.Content[first].Kind == yaml.MappingNode && (pair[1].Kind == yaml.MappingNode || pair[1].Tag == "!!null"):
			root.Content[first].Content = append(root.Content[first].Content, pair[1].Content...)
		case first > 0 && root.Content[first].Tag == "!!null":
			root.Content[first] = pair[1]
		default:
			root.Content = append(root.Content, pair...)
		}
	}
	return root
}

// Text returns the document as YAML.
func (d *Document) Text() ([]byte, error) {
	d.root.Kind, d.root.Style = yaml.MappingNode, 0
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err := errors.Join(encoder.Encode(&d.root), encoder.Close())
	return text.Bytes(), err
}

// index returns the position of a key's value in a mapping, or 0.
func index(mapping *yaml.Node, name string) int {
	for i := 1; mapping.Kind == yaml.MappingNode && i < len(mapping.Content); i += 2 {
		if mapping.Content[i-1].Value == name {
			return i
		}
	}
	return 0
}

func (d *Document) find(key string) *yaml.Node {
	n := &d.root
	for name := range strings.SplitSeq(key, ".") {
		i := index(n, name)
		if i == 0 {
			return nil
		}
		n = n.Content[i]
	}
	return n
}

// Get returns the value of a key on one line, or "" if it has none.
func (d *Document) Get(key string) string {
	n := d.find(key)
	switch {
	case n == nil || n.Tag == "!!null":
		return ""
	case n.Kind == yaml.ScalarNode:
		return n.Value
	}
	flow := *n
	flow.Style = yaml.FlowStyle
	text, _ := yaml.Marshal(&flow) // it was parsed, or built from scalars
	return strings.Join(strings.Fields(string(text)), " ")
}

// IsTrue reports whether a key is true, in any spelling.
func (d *Document) IsTrue(key string) bool {
	var value bool
	n := d.find(key)
	return n != nil && n.Decode(&value) == nil && value
}

// Set gives a key one value, whatever characters that has. An empty value deletes the key.
func (d *Document) Set(key, value string) {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: value}
	if value == "" {
		d.Delete(key)
		return
	} else if n.ShortTag() == "!!null" {
		n.Tag = "!!str"
	}
	d.put(key, n)
}

// Comment returns the comment on the line of a key's value, with its "#".
func (d *Document) Comment(key string) string {
	if n := d.find(key); n != nil {
		return n.LineComment
	}
	return ""
}

// SetComment puts a comment after the value of a key that has one. A new value removes it.
func (d *Document) SetComment(key, comment string) {
	if n := d.find(key); n != nil {
		n.LineComment = comment
	}
}

// Copy gives a key the value that it has in another document, if it has one there.
func (d *Document) Copy(from *Document, key string) {
	if n := from.find(key); n != nil {
		for n.Kind == yaml.AliasNode { // its anchor may not be copied
			n = n.Alias
		}
		d.put(key, n)
	}
}

// SetList gives a key a list of values.
func (d *Document) SetList(key string, values ...string) {
	list := &yaml.Node{Kind: yaml.SequenceNode}
	for _, value := range values {
		list.Content = append(list.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value})
	}
	d.put(key, list)
}

// Assign applies KEY=VALUE. A value in brackets or braces is a YAML list or mapping.
func (d *Document) Assign(text string) error {
	key, value, found := strings.Cut(text, "=")
	if key, value = strings.TrimSpace(key), strings.TrimSpace(value); !found || slices.Contains(strings.Split(key, "."), "") {
		return fmt.Errorf("invalid setting %.80q: use KEY=VALUE, as in memory=4GiB", text)
	}
	if !utf8.ValidString(text) {
		return fmt.Errorf("invalid setting %.80q: it is not UTF-8 text", text)
	}
	isCollection := strings.HasPrefix(value, "[") && strings.HasSuffix(value, "]") || strings.HasPrefix(value, "{")
	if !isCollection {
		d.Set(key, value)
		return nil
	}
	var file yaml.Node
	if err := yaml.Unmarshal([]byte(value), &file); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	d.put(key, file.Content[0])
	return nil
}

func (d *Document) put(key string, value *yaml.Node) {
	n := &d.root
	for name := range strings.SplitSeq(key, ".") {
		if n.Kind != yaml.MappingNode {
			*n = yaml.Node{Kind: yaml.MappingNode}
		}
		if index(n, name) == 0 {
			n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: name}, new(yaml.Node))
		}
		n = n.Content[index(n, name)]
	}
	*n = *value
}

// Delete removes a key, and the sections that this leaves empty.
func (d *Document) Delete(key string) {
	section, name, nested := &d.root, key, ""
	if dot := strings.LastIndex(key, "."); dot >= 0 {
		nested, name = key[:dot], key[dot+1:]
		if section = d.find(nested); section == nil {
			return
		}
	}
	if i := index(section, name); i > 0 {
		if section.Content = slices.Delete(section.Content, i-1, i+1); len(section.Content) == 0 && nested != "" {
			d.Delete(nested)
		}
	}
}
