//! `weft completions`: prints completion scripts for shells.

use clap::CommandFactory;
use clap_complete::Shell;

use crate::failure::Failure;
use crate::output::print;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  weft completions bash > ~/.local/share/bash-completion/completions/weft")]
pub(crate) struct Completions {
    /// Shell to generate the script for.
    shell: Shell,
}

/// bash splits words at colons. This function joins them again for the generated function, and then removes the part of each
/// result that bash does not replace.
const BASH_WITH_COLONS: &str = r#"_weft_with_colons() {
    local words=() i word
    for ((i = 0; i <= COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        if ((i > 0)) && [[ $word == : || ${COMP_WORDS[i-1]} == : && -n $word ]]; then
            words[${#words[@]}-1]+=$word
        else
            words+=("$word")
        fi
    done
    word=${words[${#words[@]}-1]}
    local COMP_WORDS=("${words[@]}") COMP_CWORD=$((${#words[@]} - 1))
    if [[ $word == *:* ]]; then
        _weft "$1" "$word" "${words[COMP_CWORD-1]}"
        [[ $COMP_WORDBREAKS != *:* ]] || COMPREPLY=("${COMPREPLY[@]#"${word%:*}:"}")
    else
        _weft "$@"
    fi
}

"#;

pub(crate) fn run<C: CommandFactory>(args: &Completions) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut C::command(), "weft", &mut script);
    let mut script = String::from_utf8_lossy_owned(script);
    if args.shell == Shell::Bash {
        script = BASH_WITH_COLONS.to_owned()
            + &script.replace("complete -F _weft ", "complete -F _weft_with_colons ");
    }
    print(script.trim_end())
}
