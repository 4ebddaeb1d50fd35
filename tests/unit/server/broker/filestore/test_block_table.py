"""Which indexes are loaded, what a reader would have to load, and how much memory the indexes take."""

from unibus.server.broker.filestore.block_files import BlockId
from unibus.server.broker.filestore.block_table import INDEX_LIFETIME, BlockTable, estimate_memory
from unibus.server.broker.process.memory import MIN_SOFT_LIMIT

FULL = 8 << 20
WEEK_BLOCKS = 23 * 10**9 // FULL
SMALLEST_LIMIT = MIN_SOFT_LIMIT // 2


def list_blocks(count: int, inode: int = 0) -> dict[BlockId, int]:
    return {BlockId(number, inode): 1 for number in range(1, count + 1)}


def load(table: BlockTable, newest: int, now: float) -> None:
    """Load the newest blocks. Block 7 begins with the sequence 700."""
    for block in table.blocks[:newest]:
        block.first_sequence = 100 * block.id.number
        block.used_at = now


def test_only_blocks_that_were_written_meanwhile_have_their_index() -> None:
    table = BlockTable()
    table.update(list_blocks(5), now=0)
    table.update(list_blocks(7), now=30)
    assert [block.id.number for block in table.blocks if block.used_at is not None] == [7, 6]


def test_index_expires_by_the_wall_clock() -> None:
    table = BlockTable()
    table.update(list_blocks(5), now=1000)
    load(table, 5, now=1000)
    for now, unloaded in ((0, 0), (1000 + INDEX_LIFETIME - 1, 0), (1000 + INDEX_LIFETIME, 5)):
        table.update(list_blocks(5), now)
        assert table.count_unloaded_bytes() == unloaded


def test_replaced_block_is_read_again() -> None:
    table = BlockTable()
    table.update(list_blocks(1), now=0)
    load(table, 1, now=0)
    table.update(list_blocks(1, inode=2), now=30)
    assert table.blocks[0].first_sequence is None


def test_empty_block_is_read_again_once_it_has_grown() -> None:
    table = BlockTable()
    table.update({BlockId(1, 0): 30}, now=0)
    table.blocks[0].first_sequence = 0
    table.update({BlockId(1, 0): 30}, now=30)
    assert [block.first_sequence for block in table.blocks] == [0]
    table.update({BlockId(1, 0): 400}, now=60)
    assert [block.first_sequence for block in table.blocks] == [None]


def test_loaded_part_ends_at_the_newest_unloaded_block() -> None:
    table = BlockTable()
    table.update(list_blocks(10), now=0)
    assert table.find_loaded_start() is None
    load(table, 5, now=0)
    table.blocks[3].used_at = None
    table.update(list_blocks(11), now=30)
    assert table.find_loaded_start() == 800


def test_reader_in_the_older_half_needs_every_block() -> None:
    table = BlockTable()
    table.update(list_blocks(10), now=0)
    load(table, 2, now=0)
    assert [table.count_unloaded_bytes(after) for after in (1050, 900, 899)] == [0, 0, 8]
    load(table, 8, now=0)
    assert [table.count_unloaded_bytes(after) for after in (600, 599, 0)] == [0, 2, 2]


def test_smallest_limit_admits_the_week_of_a_fleet_beside_tiny_blocks() -> None:
    block_sizes = [FULL] * WEEK_BLOCKS + [1000] * 11_000
    assert estimate_memory(block_sizes, [120_000] * 300 + [11_000]) < SMALLEST_LIMIT


def test_subjects_with_one_frame_cost_one_entry_each() -> None:
    assert estimate_memory([FULL] * WEEK_BLOCKS, [120_000] * 300 + [1] * 50_000) < SMALLEST_LIMIT


def test_many_subjects_in_every_block_exceed_the_smallest_limit() -> None:
    assert estimate_memory([FULL] * WEEK_BLOCKS, [12_000] * 3000) > SMALLEST_LIMIT
