#!/usr/bin/env bash
# Runs shellcheck and ruff on every script that scripts/unlinted.txt does not list, and mypy on the Python among them that is no test.
set -euo pipefail
cd "$(dirname "$0")/.."

shell=()
python=()
typed=()
while IFS= read -r -d '' file; do
    if [ ! -f "$file" ] || grep -qxF "$file" scripts/unlinted.txt; then continue; fi
    case "${file##*/}" in
    *.sh | *.bash) language="sh" ;;
    *.py) language=python ;;
    *.*) continue ;;
    *) language=$(sed -nE '1s/^#!.*(sh|python)3?$/\1/p;q' "$file") ;;
    esac
    case "$language" in
    sh) shell+=("$file") ;;
    python)
        python+=("$file")
        [[ /$file == */tests/* ]] || typed+=("$file")
        ;;
    esac
done < <(git ls-files -z --cached --others --exclude-standard)

if [ ${#shell[@]} -eq 0 ]; then
    echo "lint: git lists no scripts in $PWD, not even this one; run it in a clone of the repository" >&2
    exit 1
fi
status=0
shellcheck --external-sources "${shell[@]}" || status=1
[ ${#python[@]} -eq 0 ] || target/linters/bin/python -m ruff check --quiet --no-cache "${python[@]}" || status=1
[ ${#typed[@]} -eq 0 ] || target/linters/bin/python -m mypy --strict --cache-dir=/dev/null --no-error-summary "${typed[@]}" || status=1
echo "lint: checked ${#shell[@]} shell scripts and ${#python[@]} Python scripts, ${#typed[@]} of them with mypy"
exit "$status"
