package mutants

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
	"testing"
)

// mutant replaces one boolean expression by a constant.
type mutant struct {
	id       int
	file     string
	line     int
	function string
	// from and to are the offsets of the expression, and text is its source.
	from, to int
	text     string
	// dropped is the value with which the expression has no effect.
	dropped bool
}

// name stays the same when other code changes.
func (m mutant) name() string {
	return fmt.Sprintf("%s: `%s` is always %t", m.function, m.text, m.dropped)
}

func (m mutant) String() string { return fmt.Sprintf("%s:%d %s", m.file, m.line, m.name()) }

// findMutants returns the mutants of a source file, without their numbers, and the end of its package clause.
func findMutants(name string, source []byte) (all []mutant, clauseEnd int, err error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, 0, err
	}
	for _, decl := range file.Decls {
		function, ok := decl.(*ast.FuncDecl)
		if !ok {
			continue
		}
		add := func(e ast.Expr, dropped bool) {
			from, to := fset.Position(e.Pos()), fset.Position(e.End())
			text := strings.Join(strings.Fields(string(source[from.Offset:to.Offset])), " ")
			all = append(all, mutant{0, name, from.Line, function.Name.Name, from.Offset, to.Offset, text, dropped})
		}
		for node := range ast.Preorder(function) {
			for _, guard := range guardsOf(node) {
				add(guard, false)
			}
			for _, term := range termsOf(node) {
				add(term, operatorOf(node) == token.LAND)
			}
		}
	}
	return all, fset.Position(file.Name.End()).Offset, nil
}

// operatorOf returns && or || for such an expression, and otherwise token.ILLEGAL.
func operatorOf(node ast.Node) token.Token {
	if e, ok := node.(*ast.BinaryExpr); ok && (e.Op == token.LAND || e.Op == token.LOR) {
		return e.Op
	}
	return token.ILLEGAL
}

// termsOf returns the operands of && or ||, except those that go on with the same operator.
func termsOf(node ast.Node) []ast.Expr {
	op := operatorOf(node)
	if op == token.ILLEGAL {
		return nil
	}
	e := node.(*ast.BinaryExpr)
	return slices.DeleteFunc([]ast.Expr{e.X, e.Y}, func(operand ast.Expr) bool { return operatorOf(operand) == op })
}

// guardsOf returns the condition of an if that leaves its block, or those of a switch without a tag. Passing on an error
// decides nothing.
func guardsOf(node ast.Node) (guards []ast.Expr) {
	switch s := node.(type) {
	case *ast.IfStmt:
		if s.Else == nil && leaves(s.Body) {
			guards = []ast.Expr{s.Cond}
		}
	case *ast.SwitchStmt:
		for _, clause := range s.Body.List {
			if s.Tag == nil {
				guards = append(guards, clause.(*ast.CaseClause).List...)
			}
		}
	}
	return slices.DeleteFunc(guards, testsError)
}

func leaves(block *ast.BlockStmt) bool {
	if len(block.List) == 0 {
		return false
	}
	switch block.List[len(block.List)-1].(type) {
	case *ast.ReturnStmt, *ast.BranchStmt:
		return true
	}
	return false
}

func testsError(e ast.Expr) bool {
	comparison, ok := e.(*ast.BinaryExpr)
	if !ok {
		return false
	}
	left, ok := comparison.X.(*ast.Ident)
	return ok && left.Name == "err"
}

// instrument returns a source in which each of its mutants can be switched on. The lines keep their numbers.
func instrument(source []byte, clauseEnd int, all []mutant) []byte {
	type insertion struct {
		at   int
		text string
	}
	insertions := []insertion{{clauseEnd, `; import mutantProbe "tarn/test/mutants/probe"`}}
	for _, m := range all { // an outer one comes before those in it
		insertions = append(insertions, insertion{m.from, fmt.Sprintf("mutantProbe.Or(%d, %t, ", m.id, m.dropped)}, insertion{m.to, ")"})
	}
	slices.SortStableFunc(insertions, func(a, b insertion) int { return cmp.Compare(a.at, b.at) })
	var out []byte
	done := 0
	for _, i := range insertions {
		out, done = append(append(out, source[done:i.at]...), i.text...), i.at
	}
	return append(out, source[done:]...)
}

func TestInstrument(t *testing.T) {
	for body, want := range map[string]string{
		"_ = a && b && c":             "_ = [1 true a] && [2 true b] && [3 true c]",
		"_ = a || b && c":             "_ = [1 false a] || [2 false [3 true b] && [4 true c]]",
		"if a && b { return }":        "if [1 false [2 true a] && [3 true b]] { return }",
		"if a { f() }":                "if a { f() }",
		"if err != nil { return }":    "if err != nil { return }",
		"switch { case a: default: }": "switch { case [1 false a]: default: }",
		"switch a { case b: }":        "switch a { case b: }",
	} {
		source := []byte("package p\nfunc f() { " + body + " }")
		all, clauseEnd, err := findMutants("p.go", source)
		if err != nil {
			t.Fatal(err)
		}
		byStart := slices.SortedStableFunc(slices.Values(all), func(a, b mutant) int { return cmp.Compare(a.from, b.from) })
		for i := range byStart {
			byStart[i].id = i + 1
		}
		_, got, _ := strings.Cut(string(instrument(source, clauseEnd, byStart)), "\nfunc f() { ")
		got = strings.NewReplacer("f()", "f()", "mutantProbe.Or(", "[", ",", "", ")", "]").Replace(strings.TrimSuffix(got, " }"))
		if got != want {
			t.Errorf("%s becomes %s, want %s", body, got, want)
		}
	}
}
