#!/usr/bin/python3
"""Compares the output of Debian's `rbd` with recordings from real Ceph: exit status, output and errors.

    rbd_answers.py record CEPH.CONF              runs answers/rbd.txt on real Ceph and writes answers/rbd.json
    rbd_answers.py check CEPH.CONF [SECTION…]    runs it on another cluster and prints the differences

Sections begin with `# ---` and use their own pools. Each line is a command. With `=` in front it is repeated with
`--format json`; with `-` only the exit status is compared, and with `~` numbers are ignored. `{d}` is a folder,
`{id:NAME}` the id of an image in pool `images` or its trash, `{locker:NAME}` the holder of its advisory lock,
`{peer:POOL}` the pool's first mirroring peer, and `{spec}` describes a file as the source of a migration.
Additional commands: `write IMAGE OFFSET LENGTH LETTER`, `hold IMAGE` (takes its exclusive lock until `drop`), `sum FILE`.
Values that differ between runs (ids, addresses, timestamps) are replaced by placeholders.
"""
from __future__ import annotations

import hashlib
import json
import os
import random
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from rados import Ioctx
    from rbd import Image

HERE = os.path.join(os.path.dirname(os.path.abspath(__file__)), 'answers')
POOLS = ('images', 'other', 'data', 'raw')
OWN = ('write', 'sum', 'hold', 'drop')
Answer = dict[str, object]


class Line(NamedTuple):
    mark: str
    words: str


def sections() -> dict[str, list[Line]]:
    found: dict[str, list[Line]] = {}
    with open(os.path.join(HERE, 'rbd.txt')) as f:
        for text in map(str.strip, f):
            if text.startswith('# ---'):
                lines = found.setdefault(text.split()[2].strip(','), [])
            elif text and text[0] != '#':
                marked = text[0] in '=-~' and text[1:2] == ' '
                lines.append(Line(text[0], text[2:]) if marked else Line(' ', text))
    return found


#: Where the output contains image ids.
IDS = re.compile(r'(?:data(?:\.\d+)?\.|"?(?:id|journal|image_id)"?: ?"?|\(trash |\(|child\(ren\) \[|\.group\.[0-9a-f]+_|_|^)'
                 r'([0-9a-f]{9,16})(?=[^\w-]|_)', re.M)
CHANGING = tuple((re.compile(pattern), word) for pattern, word in (
    (r'[^\r\n]*\r(?!\n)', ''), (r'\d+% complete', 'N% complete'),
    (r'\.group\.[0-9a-f]+_', '.group.N_'),
    # The images of a group get their snapshots at the same time, so their ids come in any order.
    (r'\d+(?=(?: +|,"name":")\.group\.)', '0'),
    (r'\b\w{3} \w{3} [ \d]\d \d\d:\d\d:\d\d \d{4}\b', 'STAMP'), (r'\d{4}-\d\d-\d\d[ T][\d:.]+(Z|\+0000)?', 'STAMP'),
    (r'(timestamp\W+(value\W+)?)\d{10}', r'\1STAMP'), (r'\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b', 'UUID'),
    (r'(\bclient\.|"client":|\bauto |\bcookie=|"cookie":|(?:rbd|journal)_data\.)\d+', r'\1N'), (r'\d+\.\d+\.\d+\.\d+:\d+/\d+', 'ADDR'),
    # The width of columns depends on the replaced text.
    (r'(?<=\S) {2,}', '  '), (r' +(?=\n)', '')))


class Player:
    """Runs commands in its own pools, which are removed at the end of `with`."""

    def __init__(self, conf: str, folder: str) -> None:
        import rados
        self.folder = folder
        self.held: Image | None = None
        # Without the log, whose lines would appear at random places, or not at all if the program ends first.
        self.env = dict(os.environ, CEPH_CONF=conf, CEPH_ARGS='--log-to-stderr=false --err-to-stderr=false', LC_ALL='C.UTF-8', TZ='UTC')
        self.cluster = rados.Rados(conffile=conf)
        self.cluster.connect(timeout=30)
        self.ids: set[str] = set()
        data = random.Random(7).randbytes(3 << 20) + bytes(1 << 20) + b'end'
        for name, content in (('data', data), ('pass', b'secret')):
            with open(self.file(name), 'wb') as f:
                f.write(content)

    def __enter__(self) -> Player:
        for pool in POOLS:
            self.order('osd pool create', pool=pool, pg_num=8, pgp_num=8)
        return self

    def __exit__(self, *_: object) -> None:
        for pool in POOLS:
            self.order('osd pool rm', pool=pool, pool2=pool, yes_i_really_really_mean_it=True)
        self.cluster.shutdown()

    def order(self, prefix: str, **args: object) -> None:
        r, _, said = self.cluster.mon_command(json.dumps(dict(args, prefix=prefix)), b'')
        assert r == 0, said

    def plain(self, text: str) -> str:
        """Replaces what differs from run to run, and keeps only the end of progress output."""
        text = text.replace(self.folder, 'FOLDER')
        self.ids.update(i for i in IDS.findall(text) if not i.isdigit() or len(i) > 10)
        text = re.sub(r'[0-9a-f]{9,}', lambda found: 'ID' if found.group() in self.ids else found.group(), text)
        for pattern, word in CHANGING:
            text = pattern.sub(word, text)
        return text

    def file(self, name: str) -> str:
        return os.path.join(self.folder, name)

    def io(self, pool: str) -> Ioctx:
        return self.cluster.open_ioctx(pool)

    def image(self, spec: str) -> Image:
        import rbd
        pool, name = spec.rsplit('/', 1)
        return rbd.Image(self.io(pool), name)

    def meant(self, what: re.Match[str]) -> str:
        import rbd
        kind, name = what.group(1), what.group(2)
        if kind == 'd':
            return self.folder
        if kind == 'spec':
            return json.dumps(dict(type='raw', stream=dict(type='file', file_path=self.file('data'))))
        if kind == 'peer':
            peers = list(rbd.RBD().mirror_peer_list(self.io(name)))
            return str(peers[0]['uuid']) if peers else 'nobody'
        if kind == 'locker':
            with self.image('images/' + name) as image:
                lockers = image.list_lockers()
                return str(lockers['lockers'][0][0]) if lockers else 'nobody'
        images = [*rbd.RBD().list2(self.io('images')), *rbd.RBD().trash_list(self.io('images'))]
        return next((str(i['id']) for i in images if i['name'] == name), 'missing')

    def own(self, verb: str, args: list[str]) -> Answer:
        if verb == 'write':
            with self.image(args[0]) as image:
                image.write(args[3].encode() * int(args[2]), int(args[1]))
        elif verb == 'sum':
            with open(args[0], 'rb') as f:
                return dict(out=hashlib.sha256(f.read()).hexdigest())
        elif verb == 'hold':
            self.held = self.image(args[0])
            self.held.write(b'held', 0)
        elif self.held:
            self.held.close()
            self.held = None
        return {}

    def run(self, line: Line, *options: str) -> Answer:
        words = [re.sub(r'\{(\w+)(?::(\w+))?\}', self.meant, word) for word in shlex.split(line.words)]
        if words[0] in OWN:
            try:
                return self.own(words[0], words[1:])
            except Exception as e:
                return dict(rc=getattr(e, 'errno', repr(e)))
        try:
            done = subprocess.run(['rbd', *words, *options], stdin=subprocess.DEVNULL, capture_output=True, env=self.env, timeout=60)
        except subprocess.TimeoutExpired:
            return dict(rc='no end')
        answer: Answer = dict(rc=done.returncode)
        if line.mark != '-':
            out, err = (self.plain(text.decode(errors='replace')) for text in (done.stdout, done.stderr))
            if line.mark == '~':
                out = re.sub(r'\d+', '0', out)
            answer.update({'out': out} if out else {}, **({'err': err} if err else {}))
        return answer

    def play(self, lines: list[Line]) -> Iterator[tuple[str, Answer]]:
        for line in lines:
            for options in [(), ('--format', 'json')][:1 + (line.mark == '=')]:
                yield ' '.join((line.words, *options)), self.run(line, *options)


def differences(conf: str, section: str) -> Iterator[str]:
    with open(os.path.join(HERE, 'rbd.json')) as f:
        recorded = json.load(f)[section]
    with tempfile.TemporaryDirectory() as folder, Player(conf, folder) as player:
        for (command, got), (same, want) in zip(player.play(sections()[section]), recorded, strict=True):
            assert command == same, 'the answers were recorded for other commands'
            if got != want:
                yield f'rbd {command}\n    Ceph: {json.dumps(want)}\n    here: {json.dumps(got)}'


def record(conf: str, section: str, lines: list[Line]) -> str:
    answers = []
    with tempfile.TemporaryDirectory() as folder, Player(conf, folder) as player:
        started = time.monotonic()
        for command, answer in player.play(lines):
            print(f'{time.monotonic() - started:6.2f} s  rbd {command}: {answer}', flush=True)
            answers.append(json.dumps([command, answer]))
    return f'"{section}": [\n' + ',\n'.join(answers) + '\n]'


def main() -> int:
    verb, conf, *wanted = sys.argv[1:]
    if verb == 'record':
        recorded = [record(conf, *section) for section in sections().items()]
        with open(os.path.join(HERE, 'rbd.json'), 'w') as f:
            f.write('{\n' + ',\n'.join(recorded) + '\n}\n')
        return 0
    count = 0
    for section in wanted or sections():
        for found in differences(conf, section):
            print(found, flush=True)
            count += 1
    return 1 if count else 0


if __name__ == '__main__':
    sys.exit(main())
