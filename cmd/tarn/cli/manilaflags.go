package cli

import "strings"

// The flags of Manila's commands are accepted as hidden aliases of tarn's flags. Where no alias is
// possible, the error message shows tarn's syntax.

// nameFlag accepts Manila's --name for commands that take the name as a positional argument.
type nameFlag struct {
	Named string `name:"name" hidden:"" help:"Alternative to the name argument."`
}

// resolveName returns the name from the argument or from --name. Giving both is an error.
func (f nameFlag) resolveName(argument string) (string, error) {
	if f.Named != "" && argument != "" {
		return "", usage("the name is given twice, %q and %q", argument, f.Named)
	}
	return argument + f.Named, nil
}

// usageHint returns the hint for a parse error: tarn's syntax if the command was written in Manila's
// syntax, otherwise the command's --help.
func usageHint(err error, path string) string {
	switch {
	case strings.HasPrefix(err.Error(), "unknown flag") && strings.Contains(path, " reset-"):
		return "the new state is the last argument: tarn " + path + "NAME STATE"
	case strings.HasPrefix(err.Error(), "unexpected argument") && path == "access allow ":
		return "rules are for addresses only: tarn access allow SHARE ADDRESS"
	}
	return "tarn " + path + "--help"
}
