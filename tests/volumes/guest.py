"""A virtual machine in a QEMU process, with its console in a file."""
from __future__ import annotations

import os
import re
import subprocess
import time
from pathlib import Path
from types import TracebackType

import packages

LIBRARIES = 'usr/lib/x86_64-linux-gnu'
#: `kvm` is faster, but not the default: within some virtual machines it exists, and a guest that uses it hangs.
ACCELERATOR = os.environ.get('ACCEL', 'tcg')


def environment() -> dict[str, str]:
    """The environment for QEMU's programs, which are unpacked but not installed."""
    root = packages.qemu()
    return dict(os.environ, LD_LIBRARY_PATH=str(root / LIBRARIES), QEMU_MODULE_DIR=str(root / LIBRARIES / 'qemu'))


class Guest:
    """`with` ends the process."""

    def __init__(self, folder: Path, name: str, *options: str, memory: int = 512) -> None:
        self.name, self.console, self.errors = name, folder / f'{name}.console', folder / f'{name}.errors'
        root = packages.qemu()
        self.args = [
            str(root / 'usr/bin/qemu-system-x86_64'), '-L', str(root / 'usr/share/seabios'), '-L', str(root / 'usr/share/qemu'),
            '-nodefaults', '-display', 'none', '-no-reboot', '-m', str(memory), '-machine', 'pc', '-accel', ACCELERATOR,
            '-cpu', 'max', '-serial', f'file:{self.console}', *options]

    def __enter__(self) -> Guest:
        with self.errors.open('wb') as errors:
            # In its own session, Ctrl-C ends the test first, and Linux gives it its own share of a busy CPU.
            self.process = subprocess.Popen(
                self.args, env=environment(), stdin=subprocess.DEVNULL, stdout=errors, stderr=errors, start_new_session=True)
        return self

    def __exit__(self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None) -> None:
        self.process.kill()
        self.process.wait()

    def said(self) -> str:
        return self.console.read_text(errors='replace').replace('\r', '') if self.console.exists() else ''

    def complaint(self, why: str) -> AssertionError:
        return AssertionError(f'{self.name}: {why}\n{self.errors.read_text()}\n{self.said()[-4000:]}')

    def wait_for(self, text: str, limit: float = 900) -> str:
        """Waits for a text on the console, and returns the output so far."""
        return self.wait_match(re.escape(text), limit).string

    def wait_result(self, name: str) -> str:
        """Waits for the complete line `result NAME VALUE`, and returns the value."""
        return self.wait_match(rf'^result {name} (\S+)\n')[1]

    def wait_match(self, pattern: str, limit: float = 900) -> re.Match[str]:
        give_up = time.time() + limit
        while True:
            # What is said before it ends counts.
            has_ended = self.process.poll() is not None
            if found := re.search(pattern, self.said(), re.M):
                return found
            if has_ended:
                raise self.complaint(f'ended before it said {pattern!r}')
            if time.time() > give_up:
                raise self.complaint(f'did not say {pattern!r} within {limit:.0f} s')
            time.sleep(0.1)

    def wait_end(self, limit: float = 300) -> str:
        try:
            self.process.wait(limit)
        except subprocess.TimeoutExpired:
            raise self.complaint(f'did not end within {limit:.0f} s') from None
        return self.said()


#: Limits the kernel's messages, since each character takes an emulated processor long.
KERNEL_OPTIONS = 'console=ttyS0 panic=-1 loglevel=4 mitigations=off cryptomgr.notests no_timer_check'


def stock_kernel(initramfs: Path) -> list[str]:
    """QEMU's options for starting the kernel without a boot loader."""
    image = next(packages.kernel().glob('boot/vmlinuz-*'))
    return ['-kernel', str(image), '-initrd', str(initramfs), '-append', KERNEL_OPTIONS]


#: A network whose gateway is this machine.
NETWORK = ['-netdev', 'user,id=net', '-device', 'virtio-net-pci,netdev=net,romfile=']


def rbd_disk(conf: str, pool: str, image: str) -> list[str]:
    """The image as disk `/dev/vda`, without librbd's cache."""
    return [
        '-blockdev', f'driver=rbd,node-name=disk,pool={pool},image={image},conf={conf},discard=unmap,cache.direct=on',
        '-device', 'virtio-blk-pci,drive=disk']
