"""Random commands of `ceph` that change the CRUSH map, OSDs, pools, settings and keys, and the state after each.

They work on OSDs 3 to 7, which never run, and leave the root `default` alone.
"""
from __future__ import annotations

import random
import re
from typing import Any

from .session import Session, Transcript

STEPS, OSDS = 40, range(3, 8)
#: What each word in capitals may stand for.
WORDS = {
    'ID': '3|4|5|6|7', 'OSD': 'osd.ID', 'OSDS': 'OSD|ID|osd.3 osd.6|4 7', 'HOST': 'a|b|c', 'RACK': 'r|s', 'ROOT': 'x|x|y',
    'BUCKET': 'HOST|HOST|RACK|ROOT', 'ITEM': 'OSD|BUCKET', 'WEIGHT': '0|0.5|1|1.3|2', 'SHARE': '0|0.3|0.85|1',
    'ABOVE': 'root=ROOT|rack=RACK|rack=RACK root=ROOT', 'PLACE': 'host=HOST|host=HOST ABOVE|ABOVE',
    'CLASS': 'ssd|hdd|nvme', 'RULE': 'one|two', 'POOL': 'p|p|q', 'FLAG': 'noout|noin|noup|nodown',
    'SURE': '--yes-i-really-mean-it', 'MAYBE': '|SURE', 'APP': 'rbd|rgw|other', 'NAME': 'k|l',
    'RATIO': 'full|nearfull|backfillfull', 'LIMIT': '0.8|0.9|0.99',
    'TWOHOSTS': 'a b|b c|c a', 'UUID': '11111111-2222-3333-4444-55555555555ID',
    'NUMBER': '0|1|2|3|4|8|11|0.5|1K|2Ki|1G|unset', 'SWITCH': 'true|false|1|0',
    'SETTING': 'min_size|min_size|pg_num_min|pg_num_max|target_size_bytes|target_size_ratio|scrub_priority'
               '|pg_autoscale_bias|recovery_priority|recovery_op_priority|scrub_min_interval|deep_scrub_interval'
               '|compression_required_ratio|compression_min_blob_size|compression_max_blob_size|csum_min_block',
    'POOLFLAG': 'nodelete|nopgchange|nosizechange|noscrub|nodeep-scrub|write_fadvise_dontneed|bulk|fast_read',
    'WHO': 'global|osd|OSD|osd/class:CLASS|osd/host:HOST|osd/rack:RACK|osd/root:x/class:ssd|client|client.u|client.u.v',
    'OPTION': 'osd_max_backfills|osd_recovery_sleep|rbd_cache|rbd_cache_size|osd_scrub_begin_hour',
    'VALUE': 'NUMBER|NUMBER|NUMBER|SWITCH|1M|1MB|1MiB|5s|010|1e3|TRUE|yes', 'USER': 'client.u|client.v',
    'CAPS': 'mon MONCAP|osd OSDCAP|mon MONCAP osd OSDCAP|mgr MONCAP', 'MONCAP': '"allow r"|"profile rbd"|""',
    'OSDCAP': '"allow rw pool=p"|"profile rbd"|"allow"',
}
BEGINNING = [
    'osd setcrushmap -i three.bin', 'osd crush reweight-all', 'osd setmaxosd 8',
    'osd set-require-min-compat-client luminous', *(f'osd unset {flag}' for flag in WORDS['FLAG'].split('|')),
    'osd set-full-ratio 0.95', 'osd set-backfillfull-ratio 0.9', 'osd set-nearfull-ratio 0.85',
    *(f'osd new 11111111-2222-3333-4444-55555555555{n} {n}' for n in OSDS),
    'osd crush add osd.3 1 host=a rack=r root=x', 'osd crush add osd.4 2 host=a', 'osd crush add osd.5 1 host=b root=x',
    'osd pool create p 4',
]
#: Not with weight sets: Ceph gets their sums wrong, or crashes.
BUCKETS = [
    'osd crush add-bucket HOST host', 'osd crush add-bucket HOST host ABOVE', 'osd crush add-bucket RACK rack',
    'osd crush add-bucket ROOT root', 'osd crush swap-bucket TWOHOSTS MAYBE', 'osd crush link HOST ABOVE',
    'osd crush unlink BUCKET',
]
#: Not with classes: Ceph does not update the shadow trees, or cannot remove the class afterwards.
WITHOUT_SHADOWS = ['osd crush rm OSD BUCKET', 'osd crush unlink ITEM BUCKET', 'osd crush unlink OSD',
                   'osd crush rename-bucket HOST HOST']
PLACES = [
    'osd crush add OSD WEIGHT PLACE', 'osd crush set OSD WEIGHT PLACE',
    'osd crush create-or-move OSD WEIGHT PLACE', 'osd crush move OSD PLACE', 'osd crush move HOST ABOVE',
    'osd crush move RACK root=ROOT', 'osd crush rm ITEM',
    'osd crush reweight OSD WEIGHT', 'osd crush reweight-all',
    'osd crush reweight-subtree BUCKET WEIGHT', 'osd crush ls BUCKET', 'osd ls-tree BUCKET',
]
CLASSES = [
    *['osd crush set-device-class CLASS OSDS'] * 3, 'osd crush rm-device-class OSD', 'osd crush class create CLASS',
    'osd crush class rm CLASS', 'osd crush class rename CLASS CLASS', 'osd crush class ls',
    'osd crush class ls-osd CLASS', 'osd crush rule create-replicated RULE BUCKET osd CLASS',
    'osd crush rule create-replicated RULE ROOT host', 'osd crush rule create-simple RULE ROOT osd',
    'osd crush rule rm RULE', 'osd crush rule rename RULE RULE', 'osd crush rule ls-by-class CLASS',
    'osd crush tree --show-shadow',
]
WEIGHT_SETS = [
    *['osd crush weight-set create-compat', 'osd crush weight-set reweight-compat OSD WEIGHT'] * 3,
    'osd crush weight-set rm-compat', 'osd crush weight-set create p flat',
    'osd crush weight-set reweight p OSD WEIGHT',
    'osd crush weight-set rm p', 'osd crush weight-set ls', 'osd crush tree',
]
STATES = [
    'osd in OSDS', 'osd out OSDS', 'osd down OSDS', 'osd stop OSDS', 'osd rm OSDS', 'osd reweight ID SHARE',
    'osd primary-affinity ID SHARE', 'osd destroy-actual ID SURE', 'osd purge-actual ID SURE', 'osd purge-new ID SURE',
    'osd lost ID SURE', 'osd new UUID ID', 'osd new UUID', 'osd create UUID', 'osd create UUID ID',
    'osd add-FLAG OSDS', 'osd rm-FLAG OSDS', 'osd set-group FLAG,FLAG ITEM', 'osd unset-group FLAG,FLAG ITEM',
    'osd set-group FLAG CLASS', 'osd unset-group FLAG CLASS', 'osd tree', 'osd tree out', 'osd tree destroyed',
    'osd tree-from BUCKET down', 'osd tree -f json', 'osd ls', 'osd getmaxosd', 'osd crush get-device-class OSDS',
    'osd set FLAG', 'osd unset FLAG', 'osd set-RATIO-ratio LIMIT',
]
POOLS = [
    'osd pool create POOL 4', 'osd pool rename POOL POOL', 'osd pool rm q q --yes-i-really-really-mean-it',
    *['osd pool set POOL SETTING NUMBER'] * 8, *['osd pool set POOL POOLFLAG SWITCH'] * 2,
    'osd pool get POOL all -f json', 'osd pool set POOL crush_rule RULE', 'osd crush rule rm RULE',
    'osd crush rule create-replicated RULE default osd',
    'osd pool set POOL size ID', 'osd pool set POOL size 2', 'osd pool get POOL all', 'osd pool get POOL SETTING', 'osd pool set-quota POOL max_bytes NUMBER',
    'osd pool set-quota POOL max_objects NUMBER', 'osd pool mksnap POOL NAME', 'osd pool rmsnap POOL NAME',
    'osd pool application enable POOL APP MAYBE', 'osd pool application disable POOL APP MAYBE',
    'osd pool application set POOL APP NAME NUMBER', 'osd pool application rm POOL APP NAME',
    'osd pool application get POOL APP', 'osd pool application get POOL APP NAME',
]
SETTINGS = [
    *['config set WHO OPTION VALUE'] * 5, *['config set WHO osd_max_backfills ID'] * 3, 'config rm WHO OPTION',
    'config get OSD osd_max_backfills', 'config get OSD OPTION', 'config get client.u.v OPTION',
    'osd crush set-device-class CLASS OSD',
]
KEYS = [
    'auth add USER', 'auth add USER CAPS', 'auth get-or-create USER', 'auth get-or-create USER CAPS',
    'auth get-or-create-key USER CAPS', 'auth caps USER CAPS', 'auth rm USER', 'auth get USER',
]
TOPICS = [PLACES + BUCKETS + CLASSES, PLACES + BUCKETS + WITHOUT_SHADOWS, PLACES + CLASSES + WEIGHT_SETS,
          PLACES + CLASSES + STATES * 2, POOLS, SETTINGS + KEYS]
OSD_FIELDS = ['in', 'weight', 'primary_affinity', 'state', 'uuid']
POOL_FIELDS = ['size', 'min_size', 'options', 'snap_mode', 'snap_seq', 'quota_max_bytes', 'quota_max_objects',
               'application_metadata']


def expand(template: str, rng: random.Random) -> str:
    return re.sub('|'.join(sorted(WORDS, key=len, reverse=True)),
                  lambda word: expand(rng.choice(WORDS[word[0]].split('|')), rng), template)


def weights(crush: dict[str, Any], sets: list[dict[str, Any]]) -> dict[str, list[list[float]]]:
    """The weights of a weight set, where they are not the usual ones."""
    by_id, found = {entry['bucket_id']: entry.get('weight_set', []) for entry in sets}, {}
    for bucket in crush['buckets']:
        positions = [[round(weight * 0x10000) for weight in position] for position in by_id.get(bucket['id'], [])]
        if any(position != [item['weight'] for item in bucket['items']] for position in positions):
            found[bucket['name']] = positions
    return found


def state(session: Session) -> dict[str, Any]:
    crush, osdmap = session.json('osd crush dump'), session.json('osd dump')
    names = {str(pool['pool']): pool['pool_name'] for pool in osdmap['pools']}
    return {
        'devices': crush['devices'], 'rules': crush['rules'],
        'buckets': {bucket['name']: bucket for bucket in crush['buckets']},
        'weight sets': {names.get(pool, pool): weights(crush, sets) for pool, sets in crush['choose_args'].items()},
        'osds': {osd['osd']: {key: osd[key] for key in OSD_FIELDS} for osd in osdmap['osds'] if osd['osd'] >= OSDS[0]},
        'flags': [osdmap['crush_node_flags'], osdmap['device_class_flags']],
        'pools': {pool['pool_name']: {key: pool[key] for key in POOL_FIELDS} | {
            'flags': pool['flags_names'].replace(',creating', ''),
            'snaps': [(snap['snapid'], snap['name']) for snap in pool['pool_snaps']],
        } for pool in osdmap['pools'] if pool['pool_name'] in ('p', 'q')},
        # Ceph counts OSDs that never ran as down in some cases only.
        'health': {code: [check['summary'], sorted(line['message'] for line in check['detail'])]
                   for code, check in session.json('health', detail='detail')['checks'].items()
                   if code.startswith('OSD') and not code.endswith('DOWN')},
        'settings': [row for row in session.json('config dump') if row['name'] in WORDS['OPTION'].split('|')],
        'users': {user['entity']: user['caps'] for user in session.json('auth ls')['auth_dump']
                  if user['entity'] in WORDS['USER'].split('|')},
    }


def clean_up(session: Session) -> None:
    now, run = state(session), session.player.run
    for name in [*now['flags'][0], *now['flags'][1]]:
        run(f'osd unset-group noout,noin,noup,nodown {name}')
    for pool in now['pools']:
        run(f'osd pool set {pool} nodelete false')
        run(f'osd pool rm {pool} {pool} --yes-i-really-really-mean-it')
    run(BEGINNING[0])
    for osd in now['osds']:
        run(f'osd rm {osd}')
    for row in now['settings']:
        run(f'config rm {"/".join(filter(None, [row["section"], row["mask"]]))} {row["name"]}')
    for user in now['users']:
        run(f'auth rm {user}')


def answer(session: Session, command: str) -> tuple[int, str, str]:
    """Errors may be worded better than in Ceph, so only their number counts."""
    result, message, output = session.player.run(command)
    if result:
        return result, '', ''
    # Ceph prints stray digits after the first of these messages, and does not have the second.
    message = re.sub(r'(primary-affinity to \S+) .*', r'\1', message)
    message = re.sub(r'\w+ has no effect.*', '', message)
    return result, *(session.player.plain(text, pgs=False) for text in (message, output.decode()))


def play(session: Session, rng: random.Random) -> Transcript:
    clean_up(session)
    for command in BEGINNING:
        result, message, _ = session.player.run(command)
        assert result == 0, (command, message)
    topic = rng.choice(TOPICS)
    for _ in range(STEPS):
        command = expand(rng.choice(topic), rng).strip()
        yield command, answer(session, command)
        yield 'state', state(session)
